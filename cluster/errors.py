"""The exceptions of the daemon, ordered by what the caller can do.

    ClusterError
    ├── InvalidArgument      the request is invalid: change it               (HTTP 400)
    ├── FailedPrecondition   the state does not allow the request now        (HTTP 400)
    │   ├── DiskFull         a node's disk has no room for the data
    │   ├── DamagedBackup    a backup differs from its checksums
    │   ├── Unaccepted       the change takes something away without consent
    │   ├── PauseTimeout     containers would be paused for longer than allowed
    │   ├── Superseded       a newer generation of the cluster exists
    │   └── Contested        two generations run, and a person has to choose
    ├── NotFound             the object does not exist                       (HTTP 404)
    ├── AlreadyExists        the name is taken                               (HTTP 409)
    │   └── ContainerPaused  a container is frozen for a backup or transfer
    ├── PermissionDenied     the caller is not allowed to do this            (HTTP 403)
    ├── Unauthenticated      the caller's credentials are missing or invalid (HTTP 401)
    ├── Unimplemented        this version does not support the request       (HTTP 501)
    ├── OutOfSequence        the object has changed: read it again           (HTTP 500)
    └── Unavailable          retry, here or on another manager               (HTTP 503)
        ├── CutOff           an election has interrupted the request
        ├── NotManager       this node is not a manager
        └── NotLeader        this manager is not the leader
            └── NoLeader     nor is any other, for longer than an election takes
    FatalStorageError        the disk failed: the process must stop
    └── DamagedState         a manager's files lack what it may have acknowledged

`cluster.api.error_response` maps them to HTTP, `cluster.rpc` to gRPC.

A generation is a period in the cluster's history. A new one begins when the cluster is restored or
forcibly reinitialized.
"""

import errno
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple, Self

from stack.engine_api.docker_phrases import OUT_OF_SEQUENCE
from stack.engine_api.error_codes import ErrorCode
from stack.engine_api.losses import Loss, accept_options
from stack.engine_api.task_reasons import TaskReason

RUN_AGAIN: Final = "run the command again"
"""The hint for a failure that is unlikely to repeat."""


class Obstacle(NamedTuple):
    """Another object that is in a request's way, and that may belong to any stack."""

    kind: str  # such as "service"
    lead: str  # the start of the error's message, up to where it names that object


class ClusterError(Exception):
    """Base class of all errors that are returned to callers.

    `text` says what went wrong, and `hint` what the person who ran a command can do about it.
    ``str()`` joins the two; work that no command began, such as a backup run, shows only the text.

    Programs read the class and the attributes of an error, never its words. If only other stacks
    cause an error, a deploy token gets a general message in its place, unless the error has an
    `obstacle` or `names_no_others` (`cluster.commands.access.token_scope.anonymous`).
    """

    place = ""
    """The member of the request that it is about, such as ``EndpointSpec.Ports[0]``, if known."""

    subject: tuple[str, str] | None = None
    """The kind and name of the object with which the message begins, if known."""

    prefix = ""
    """What `within` has put before the message."""

    obstacle: Obstacle | None = None
    """The other object that the message names, if it was made by `conflict`."""

    names_no_others = False
    """Whether the message names only nodes, and what the request itself has named."""

    code: ErrorCode = ""
    """What a client reads in place of the message."""

    task_reason: TaskReason = ""
    """The reason of a task that fails with this error, if it has a special one."""

    def __init__(self, text: str = "", hint: str = "") -> None:
        super().__init__(f"{text}: {hint}" if hint else text)
        self.text = text
        self.hint = hint

    @classmethod
    def conflict(cls, kind: str, lead: str, rest: str) -> Self:
        """Return the error "`lead` `rest`", of which only `rest` names another object of a kind."""
        error = cls(f"{lead} {rest}")
        error.obstacle = Obstacle(kind, lead)
        return error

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

    def about(self, kind: str, name: str) -> Self:
        """Set the subject, and return the error."""
        self.subject = (kind, name)
        return self

    def with_code(self, code: ErrorCode) -> Self:
        """Set the code, and return the error."""
        self.code = code
        return self

    def because(self, task_reason: TaskReason) -> Self:
        """Set the reason, and return the error."""
        self.task_reason = task_reason
        return self

    def naming_no_others(self) -> Self:
        """Declare that the message names no object of another stack, and return the error."""
        self.names_no_others = True
        return self

    def within(self, kind: str, name: str) -> None:
        """Prefix the message with an object's kind and name, unless it begins with them already."""
        if self.subject != (kind, name):
            self.prefix = f"{kind} {name}: {self.prefix}"
            self.args = (f"{kind} {name}: {self}",)
            self.subject = (kind, name)

    def replace_message(self, message: str) -> None:
        """Put another message in place of the text and the hint."""
        self.args = (message,)
        self.text = message
        self.hint = ""


class InvalidArgument(ClusterError):
    """The request is invalid; the message names the field, the value and a fix."""


class FailedPrecondition(ClusterError):
    """The request is valid, but the cluster's current state does not allow it."""


class DiskFull(FailedPrecondition):
    """A node's disk has no room for the data of a volume or a backup."""


class DamagedBackup(FailedPrecondition):
    """A node refuses to restore a backup that differs from its checksums."""


class Unaccepted(FailedPrecondition):
    """A change would take something from a stack, or open it, and the request does not accept that.

    The hint is for other clients than ``stack``, which reads `losses` and prints its own command.
    """

    def __init__(self, losses: Sequence[Loss]) -> None:
        hint = (
            "if this is intended, make the change once with `stack` of release 0.8 or later, and"
            f" add `{accept_options(losses)}`"
        )
        super().__init__("".join(f"{loss.text}\n" for loss in losses) + "nothing was changed", hint)
        self.losses = tuple(losses)


class PauseTimeout(FailedPrecondition):
    """The containers of a volume would be paused for longer than allowed."""


class Superseded(FailedPrecondition):
    """The caller is a manager of an older generation of the cluster."""


class Contested(FailedPrecondition):
    """The caller is a manager of an older generation that kept working; it must not step down."""


class NotFound(ClusterError):
    """The object does not exist."""


class AlreadyExists(ClusterError):
    """An object with this name or ID exists."""


class ContainerPaused(AlreadyExists):
    """A container is frozen. The base class gives the engine's status 409."""


class PermissionDenied(ClusterError):
    """The caller is authenticated, but not allowed to do this."""


class Removed(PermissionDenied):
    """The calling node was removed from the cluster."""


class Unauthenticated(ClusterError):
    """The caller's credentials are missing or invalid."""


class Unimplemented(ClusterError):
    """This version does not support the request."""


class OutOfSequence(ClusterError):
    """The object has changed since the caller read it."""

    names_no_others = True

    def __init__(self) -> None:
        super().__init__(f"update {OUT_OF_SEQUENCE}")


class Unavailable(ClusterError):
    """The request may succeed later, or on another manager."""

    is_cut_off = False
    """A change of the leader is the cause, so a client may repeat the request at once."""


class CutOff(Unavailable):
    """The leader has failed or changed during a request, which may still take effect."""

    is_cut_off = True


class NotManager(Unavailable):
    """This node is not a manager."""


class NotLeader(Unavailable):
    """This manager is not the leader, or has lost leadership during the request."""

    is_cut_off = True
    way_out = ""
    """What to do if the majority is lost. It names a login and volumes of all stacks, so it is no
    part of the message, and only callers without a token get it."""


class NoLeader(NotLeader):
    """There has been no leader for longer than an election takes."""

    is_cut_off = False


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
            " and run 'stack backup cluster restore'"
        )
        self.problem = problem


def lacks_files(error: BaseException) -> bool:
    """Return whether the cause of an error is the limit of open files."""
    return isinstance(error, OSError) and error.errno in {errno.EMFILE, errno.ENFILE}
