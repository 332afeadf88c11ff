"""Lets a computation end itself when the event loop has asked for that.

`cluster.runtime.computation` gives each computation a flag. An *abort point* is a call of
`abort_if_asked`. These stand where work multiplies: in tables, transactions, filters, decoding,
templates and archives. Outside a computation they do nothing.
"""

from contextvars import ContextVar


class Aborted(BaseException):
    """Ends a computation, past all of its handlers of errors."""


class AbortFlag:
    """The event loop sets `is_set`, and the thread of the computation reads it."""

    def __init__(self) -> None:
        self.is_set = False


current_flag: ContextVar[AbortFlag | None] = ContextVar("current_flag", default=None)


def abort_if_asked() -> None:
    """Raise `Aborted` if this thread runs a computation whose flag is set."""
    flag = current_flag.get()
    if flag is not None and flag.is_set:
        raise Aborted
