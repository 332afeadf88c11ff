"""A task's container as the executor observes it for the agent."""

from typing import Final, Literal, NamedTuple, Self

from msgspec.structs import replace

from cluster.model.ids import TaskId
from cluster.model.services.endpoint import PortConfig
from cluster.model.spec_struct import Labels, ObjectStruct
from stack.engine_api.rollout_rules import COMPLETED_FOR_GOOD, STOPPED_FROM_OUTSIDE
from stack.engine_api.task_reasons import TaskReason
from stack.engine_api.well_known import MAY_COMPLETE_LABEL

_KILLED: Final = 128 + 9
"""The exit code of a container that SIGKILL has ended."""

Phase = Literal["created", "running", "ended", "removed"]
Health = Literal["none", "starting", "healthy", "unhealthy"]


class ObservedContainer(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A container as last observed; `removed` if it no longer exists, as when a user removed it.

    `exit_code` is None while the container has not ended, and if its end was not observed. A
    container that could not be started stays `created`, with the exit code that the engine gave it.
    """

    container_id: str
    phase: Phase = "created"
    health: Health = "none"  # without a health check
    has_start_period: bool = False  # of its health check, from the spec or from the image
    has_volume: bool = False  # it writes to a volume, or its image declares one
    has_data: bool = False  # it has such a volume, or writes to a path of its host
    pid: int = 0  # of its first process, 0 unless it runs
    exit_code: int | None = None
    cause: str = ""  # why it ended, beyond the exit code
    reason: TaskReason = "exited"  # of its task, if the exit code is not 0
    is_stopped: bool = False  # it has ended after a signal through the engine, or unwatched
    ports: tuple[PortConfig, ...] = ()  # the published ports of the node
    stop_signal: str = ""  # empty: the engine's default, SIGTERM
    hostname: str = ""  # inside the container

    def out_of_memory(self) -> Self:
        """Return the container as one that the kernel has killed for lack of memory."""
        return replace(self, cause="out of memory", reason="out-of-memory")


def was_killed(container: ObservedContainer) -> bool:
    """Whether SIGKILL has ended a container that was to stop at another signal."""
    is_asked_for = container.stop_signal.upper() in ("SIGKILL", "KILL", "9")
    return container.exit_code == _KILLED and not (container.cause or is_asked_for)


def completion_message(container: ObservedContainer, service_labels: Labels) -> str:
    """Return the message of a task whose container has exited with 0."""
    if container.is_stopped:
        return STOPPED_FROM_OUTSIDE
    return COMPLETED_FOR_GOOD if MAY_COMPLETE_LABEL in (service_labels or {}) else "finished"


class PortState(NamedTuple):
    """Whether a container accepts connections on a port, and what is known of the reason if not."""

    port: int
    is_open: bool
    reason: str = ""
    is_busy: bool = False  # its program listens, but leaves all connections waiting


class RunningContainer(NamedTuple):
    """A task's container, and the ID of its first process."""

    task_id: TaskId
    container_id: str
    pid: int
