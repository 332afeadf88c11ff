"""The errors of the client, with the exit codes of the commands that they end.

    StackError                 1   base class
    ├── UsageError             2   invalid command line
    │   └── ComposeError       2   invalid compose file; has file and line
    │       └── NoComposeFile      neither the directory nor a parent has one
    ├── EngineError            1   error response of the Engine API
    │   ├── NotFound               the object does not exist             (404)
    │   │   ├── NotDeployed        the project's service is not in the cluster
    │   │   └── NotStackd          the server is a Docker Engine, which keeps no stacks
    │   ├── Conflict               the name is in use                    (409)
    │   ├── OutOfSequence          the object changed since it was read  (500, "out of sequence")
    │   └── Unavailable            not a manager, or there is no leader  (503)
    │       └── CutOff             an election has interrupted the request
    ├── Unaccepted             1   the change takes something away, or opens it, without consent
    ├── EngineUnreachable      1   no response from the Engine API
    └── NotConverged           1   the cluster does not run the stack as requested
        ├── RolledBack         3   an update failed and was rolled back
        ├── Unschedulable      4   there is no suitable node for a task
        └── TimedOut           5   the timeout expired

`stack.cli.main` prints them and exits with the code.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from stack.engine_api.error_codes import ErrorCode
    from stack.engine_api.losses import Loss


class StackError(Exception):
    """Base class of all errors that end a command with a message."""

    exit_code = 1
    code: ErrorCode = ""  # of the server's response


class UsageError(StackError):
    """The command line is invalid."""

    exit_code = 2


class ComposeError(UsageError):
    """A compose file is invalid.

    The message begins with its place, ``FILE:LINE: path: ``, if that is known.
    """


class ProjectTooLarge(ComposeError):
    """The files of a project expand beyond a limit, so nothing more should be done with them."""


class NoComposeFile(ComposeError):
    """No compose file was named, and neither the directory nor one of its parents has one."""


class EngineError(StackError):
    """The Engine API returned an error."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class NotFound(EngineError):
    """The object does not exist."""


class NotDeployed(NotFound):
    """A short name means a service of the project, which the cluster does not have."""


class NotStackd(NotFound):
    """The server is a Docker Engine, in a Swarm or not, and so has no routes for stacks."""


class Conflict(EngineError):
    """The name is already in use, or the object is locked."""


class OutOfSequence(EngineError):
    """The object has changed since it was read: read it again and retry."""


class Unavailable(EngineError):
    """The node is not a manager, or the managers have no leader."""


class CutOff(Unavailable):
    """The leader has changed during the request, which may have taken effect."""


class Unaccepted(StackError):
    """A change would take something away, or open it, and the command does not accept that.

    `stack.cli.root_command` adds the command that does.
    """

    def __init__(self, losses: tuple[Loss, ...]) -> None:
        super().__init__("\n".join(dict.fromkeys(loss.text for loss in losses)))
        self.losses = losses


class EngineUnreachable(StackError):
    """The Engine API cannot be reached."""


class LateResponse(EngineUnreachable):
    """The server has responded before, and has not finished a request in time."""


class ServerTooOld(StackError):
    """The server runs a release with which this client does not work."""


class NotConverged(StackError):
    """The cluster has accepted the stack, but does not run it as requested."""

    def __init__(self, message: str, task_id: str = "") -> None:
        """`task_id` is that of the task that is to blame, if one is known."""
        super().__init__(message)
        self.task_id = task_id


class RolledBack(NotConverged):
    """An update failed and was rolled back."""

    exit_code = 3


class Unschedulable(NotConverged):
    """There is no suitable node for a task."""

    exit_code = 4


class TimedOut(NotConverged):
    """The timeout expired before the deployment ended."""

    exit_code = 5


def reason_of(error: Exception) -> str:
    """Return what an error of Python says, without the number and file name of an `OSError`."""
    return getattr(error, "strerror", None) or str(error) or type(error).__name__
