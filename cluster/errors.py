"""The exceptions of the daemon, ordered by what the caller can do.

    ClusterError
    ├── InvalidArgument      the request is invalid: change it               (HTTP 400)
    ├── FailedPrecondition   the state does not allow the request now        (HTTP 400)
    │   ├── Superseded       a newer generation of the cluster exists
    │   └── Contested        two generations run, and a person has to choose
    ├── NotFound             the object does not exist                       (HTTP 404)
    ├── AlreadyExists        the name is taken                               (HTTP 409)
    ├── PermissionDenied     the caller is not allowed to do this            (HTTP 403)
    ├── Unauthenticated      the caller's credentials are missing or invalid (HTTP 401)
    ├── Unimplemented        this version does not support the request       (HTTP 501)
    ├── OutOfSequence        the object has changed: read it again           (HTTP 500)
    └── Unavailable          retry, here or on another manager               (HTTP 503)
        ├── NotManager       this node is not a manager
        └── NotLeader        this manager is not the leader
    FatalStorageError        the disk failed: the process must stop
    └── DamagedState         a manager's files lack what it may have acknowledged

`cluster.api.error_response` maps them to HTTP, `cluster.rpc` to gRPC.
"""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Self

RUN_AGAIN: Final = "run the command again"
"""The hint for a failure that is unlikely to repeat."""


class ClusterError(Exception):
    """Base class of all errors that are returned to callers.

    `text` says what went wrong, and `hint` what the person who ran a command can do about it.
    ``str()`` joins the two; work that no command began, such as a backup run, shows only the text.
    """

    place = ""
    """The member of the request that it is about, such as ``EndpointSpec.Ports[0]``, if known."""

    def __init__(self, text: str = "", hint: str = "") -> None:
        super().__init__(f"{text}: {hint}" if hint else text)
        self.text = text
        self.hint = hint

    @classmethod
    @contextmanager
    def wraps(cls, text: str, *kinds: type[Exception]) -> Iterator[None]:
        """Raise errors of some kinds as this one, with their message after `text`."""
        try:
            yield
        except kinds as error:
            raise cls(f"{text}: {error}") from None

    def at(self, place: str) -> Self:
        """Set the place, and return the error."""
        self.place = place
        return self


class InvalidArgument(ClusterError):
    """The request is invalid; the message names the field, the value and a fix."""


class FailedPrecondition(ClusterError):
    """The request is valid, but the cluster's current state does not allow it."""


class Superseded(FailedPrecondition):
    """The caller is a manager of an older generation of the cluster."""


class Contested(FailedPrecondition):
    """The caller is a manager of an older generation that has gone on; it must not step down."""


class NotFound(ClusterError):
    """The object does not exist."""


class AlreadyExists(ClusterError):
    """An object with this name or ID exists."""


class PermissionDenied(ClusterError):
    """The caller is authenticated, but not allowed to do this."""


class Unauthenticated(ClusterError):
    """The caller's credentials are missing or invalid."""


class Unimplemented(ClusterError):
    """This version does not support the request."""


class OutOfSequence(ClusterError):
    """The object has changed since the caller read it."""

    def __init__(self) -> None:
        super().__init__("update out of sequence")


class Unavailable(ClusterError):
    """The request may succeed later, or on another manager."""


class NotManager(Unavailable):
    """This node is not a manager."""


class NotLeader(Unavailable):
    """This manager is not the leader, or has lost leadership during the request."""


class FatalStorageError(Exception):
    """Durable state cannot be read or written; to continue could lose acknowledged changes."""


class DamagedState(FatalStorageError):
    """A manager's files are damaged; the message adds the way out.

    With an older copy a member would forget what it has acknowledged, and could vote for a leader
    that lacks it (Raft thesis, section 3.8).
    """

    def __init__(self, problem: str) -> None:
        super().__init__(
            f"{problem}; acknowledged changes may be lost. If the cluster has other managers, do"
            " not put back a copy: run 'stack node demote NODE' and 'stack node rm --force NODE' on"
            " one of them, move the state directory away here, start stackd and join again. If this"
            " is the only manager: put back a copy of the whole state directory, or move it away"
            " and run 'stack cluster restore'"
        )
        self.problem = problem


def lacks_files(error: BaseException) -> bool:
    """Return whether the cause of an error is the limit of open files."""
    return isinstance(error, OSError) and error.errno in {errno.EMFILE, errno.ENFILE}
