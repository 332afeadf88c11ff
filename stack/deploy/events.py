"""Defines the events of a deployment, and renders them as lines of text.

docs/reference/ci.md describes the events as ``stack deploy --output json`` prints them.
"""

import re
from typing import Final, Literal

import msgspec

from stack.engine_api.conditions import Phase, StartWait
from stack.engine_api.project_files import shown_path
from stack.engine_api.wording import format_size, name_some

Action = Literal["create", "update", "keep", "remove"]
Kind = Literal["network", "secret", "config", "service"]
Result = Literal[
    "accepted", "converged", "failed", "wrong", "rolled back", "unschedulable", "timed out"
]

_MILESTONE_PERCENT: Final = 25
"""A log shows the progress of a copy in steps of this size, as it cannot redraw a line."""

_MOST_NAMED_PATHS: Final = 3
"""How many paths of an archive are named, so that its event fits on a line."""


class Event(msgspec.Struct, frozen=True, kw_only=True, tag_field="event"):
    """Base of all events."""


class ObjectEvent(Event, frozen=True, kw_only=True, tag="object"):
    """An object is about to be created, updated or removed, or is unchanged."""

    action: Action
    kind: Kind
    name: str
    id: str = ""  # "" before it is created
    paths: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET  # of a secret with project files
    # Of an unchanged service: the updated dependencies whose restart replaces its tasks too.
    restarts_with: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET


class FillEvent(Event, frozen=True, kw_only=True, tag="fill"):
    """A large path of the project is being copied into its new volume; at 100 it is there."""

    volume: str
    path: str
    node: str
    size_bytes: int
    percent: int

    @property
    def is_milestone(self) -> bool:
        """Whether the event is shown also where the output is no terminal."""
        return self.percent % _MILESTONE_PERCENT == 0


class BackupEvent(Event, frozen=True, kw_only=True, tag="backup"):
    """A step of the backup before a deployment, or of a rollback with data."""

    message: str


class ScaleEvent(Event, frozen=True, kw_only=True, tag="scale"):
    """An update sets another number of replicas than the service has had."""

    name: str
    former: int
    wanted: int


class ServiceEvent(Event, frozen=True, kw_only=True, tag="service"):
    """The state of a service has changed.

    `running` counts tasks of the present spec that run and, if they have a health check, are
    healthy; tasks that have completed for good count too.  `wanted` is null while a global service
    has no tasks.  `former` counts tasks of the previous spec that still run.  `waits_for` says that
    a task waits for the old task to stop or for the next try after a failure, which takes up to
    `wait_s` seconds.
    """

    name: str
    phase: Phase
    running: int
    wanted: int | None
    is_job: bool = False
    reason: str = ""
    former: int = 0
    waits_for: StartWait = ""
    wait_s: float = 0


class WarningEvent(Event, frozen=True, kw_only=True, tag="warning"):
    """A problem that does not stop the deployment."""

    message: str


class AddressEvent(Event, frozen=True, kw_only=True, tag="address"):
    """The reverse proxy serves a service at an address."""

    service: str
    url: str
    target: str


class PreviewEvent(Event, frozen=True, kw_only=True, tag="preview"):
    """The stack is a preview, and is removed at that time unless it is deployed again."""

    stack: str
    expires_at: str


class FailureEvent(Event, frozen=True, kw_only=True, tag="failure"):
    """A task that made the deployment fail, with the last lines of its log."""

    service: str
    task: str
    node: str
    reason: str
    cause: str = ""  # the reason for people, if the managers explain it
    next_step: str = ""
    exit_code: int | None
    log: tuple[str, ...] = ()


class EndEvent(Event, frozen=True, kw_only=True, tag="end"):
    """The last event: how it ended, and the exit code."""

    result: Result
    exit_code: int
    message: str = ""


AnyEvent = (
    ObjectEvent
    | FillEvent
    | BackupEvent
    | ScaleEvent
    | ServiceEvent
    | WarningEvent
    | AddressEvent
    | PreviewEvent
    | FailureEvent
    | EndEvent
)

_VERBS = {"create": "Creating", "update": "Updating", "remove": "Removing"}


def line_of(event: ObjectEvent | FillEvent | ScaleEvent | ServiceEvent | PreviewEvent) -> str:
    """Return an event as one line of text."""
    match event:
        case FillEvent():
            source = f"{shown_path(event.path)} ({format_size(event.size_bytes)})"
            return f"Copying {source} into volume {event.volume} on {event.node}: {event.percent}%"
        case ObjectEvent(paths=tuple(paths)):
            shown = name_some(map(shown_path, paths), _MOST_NAMED_PATHS)
            removal = f"Removing the cluster's copy of {shown} ({event.name})"  # one version
            return removal if event.action == "remove" else f"Sending {shown}"
        case ObjectEvent(restarts_with=tuple(names)):
            but = f"but restarts if {' or '.join(names)} does"
            return f"Service {event.name} is unchanged, {but} (id: {event.id})"
        case ObjectEvent(action="keep"):
            return f"{event.kind.capitalize()} {event.name} is unchanged (id: {event.id})"
        case ObjectEvent():
            identity = f" (id: {event.id})" if event.id and event.action == "update" else ""
            return f"{_VERBS[event.action]} {event.kind} {event.name}{identity}"
        case ScaleEvent():
            change = f"{event.former} -> {event.wanted} replicas"
            return f"{event.name}: {change}, as in the compose file"
        case ServiceEvent():
            return service_line(event)
        case PreviewEvent():
            moment = event.expires_at.partition(".")[0].removesuffix("Z").replace("T", " ")
            return f"Preview {event.stack} expires at {moment} UTC, with its data"


def service_line(event: ServiceEvent) -> str:
    """Return a service's progress as one line of text."""
    wanted = "?" if event.wanted is None else event.wanted
    verb = "completed" if event.is_job or event.phase == "completed" else "running"
    phase = ", rolling back" if event.phase == "rolling back" else ""
    if event.phase == "updating" or (event.former and event.running != event.wanted):
        verb = "updated"  # the old tasks run until it is their turn
        if event.former and not event.running:
            phase += ", the old version still runs"
    reason = f": {event.reason}" if event.reason else ""
    return f"{event.name}: {event.running}/{wanted} {verb}{phase}{reason}"


_COLORS = r"\x1b\[[0-9;]*m"


def failure_lines(event: FailureEvent) -> list[str]:
    """Return the details of a failed task as lines of text."""
    node = f" on {event.node}" if event.node else ""
    code = "" if event.exit_code is None else f" (exit code {event.exit_code})"
    # Each stays on one line, or it could add lines that look like ours.
    cause = " ".join((event.cause or event.reason).split())
    next_step = " ".join(event.next_step.split())
    lines = [f"  task {event.task}{node}{code}: {cause}"]
    if next_step:
        lines.append(f"  {next_step}")
    if event.log:
        lines.append("  its last lines:")
        lines += [f"    | {re.sub(_COLORS, '', line)}" for line in event.log]
    return lines
