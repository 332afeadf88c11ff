"""Turns Ctrl-C into the cancellation of a job that replaces or moves data.

Only that request cancels a job. So it goes on if the command is killed or loses its connection.
"""

import contextlib
import signal
import threading
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple
from urllib.parse import quote

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.errors import EngineUnreachable, NotFound, StackError

_WINDING_UP_S: Final = 30.0
"""How long a command waits for a cancelled job to free its volumes for the next command."""

_LOOK: Final = "'stack volume ls' shows where the data is, and what was set aside"


class Outcome(NamedTuple):
    """What to tell the user, and whether the job is sure to leave the data as it was."""

    sentence: str
    is_cancelled: bool = False


@contextlib.contextmanager
def cancelled_by_interrupt(
    client: EngineClient, begin: Callable[[], str], tell: Callable[[Outcome], None]
) -> Iterator[str]:
    """Begin a job and yield its ID. An interrupt cancels the job, and is then raised again."""
    job_id = ""
    try:
        with _first_interrupt_postponed():  # until the ID is known
            job_id = begin()
        yield job_id
    except KeyboardInterrupt:
        outcome = Outcome(f"it may go on without this command: {_LOOK}")
        try:
            if job_id:
                outcome = _cancel(client, job_id)
        finally:  # also after a second interrupt
            tell(outcome)
        if outcome.is_cancelled:
            _wait_for_end(client, job_id)
        raise
    except EngineUnreachable as error:
        if job_id:
            error.add_note(f"A lost connection cancels nothing: {_LOOK}.")
        raise


def _cancel(client: EngineClient, job_id: str) -> Outcome:
    client.close()  # Ctrl-C has also ended the ssh that may carry the connection
    try:
        job = client.request("POST", f"/stackyard/volume-jobs/{quote(job_id, safe='')}/cancel")
    except StackError as error:
        reason = "the leader has changed" if isinstance(error, NotFound) else error
        return Outcome(f"it could not be cancelled ({reason}): {_LOOK}")
    if not job["IsDecided"]:
        return Outcome("cancelled: no data was replaced or moved", is_cancelled=True)
    if job["Error"]:
        return Outcome(f"too late to cancel: {job['Error']}")
    state = "it is done" if job["IsDone"] else "it is decided, and the cluster finishes it"
    undo = f"; afterwards `{job['Undo']}` takes it back" if job["Undo"] else ""
    return Outcome(f"too late to cancel: {state}{undo}")


def _wait_for_end(client: EngineClient, job_id: str) -> None:
    with contextlib.suppress(StackError):  # the job is cancelled all the same
        Poller().wait_until(lambda: client.volume_job(job_id)["IsDone"], StackError, _WINDING_UP_S)


@contextlib.contextmanager
def _first_interrupt_postponed() -> Iterator[None]:
    """Raise one interrupt only at the end of the block, and a second one at once."""
    usual = signal.default_int_handler
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or signal.getsignal(signal.SIGINT) is not usual:
        yield
        return
    is_interrupted = False

    def postpone(*_: object) -> None:
        nonlocal is_interrupted
        is_interrupted = True
        signal.signal(signal.SIGINT, usual)

    signal.signal(signal.SIGINT, postpone)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, usual)
        if is_interrupted:
            raise KeyboardInterrupt
