"""Lists the phrases of Docker's messages by which our programs recognize a situation.

This module matches text of Docker. The Engine API has no error codes, so Docker's own client reads
these words too. `stackd` writes them from the same constants when it answers as Docker Swarm does.
They are not ours to reword.
"""

from typing import Final

PAGE_NOT_FOUND: Final = "page not found"
"""The whole message for a route that the server does not have."""

NO_SUCH_CONTAINER: Final = "No such container"
NO_SUCH_IMAGE: Final = "No such image"
CONTAINER_IS_PAUSED: Final = "is paused"
IN_USE: Final = "in use"
AMBIGUOUS: Final = "is ambiguous"
OUT_OF_SEQUENCE: Final = "out of sequence"
ONLY_LABELS: Final = "only updates to Labels are allowed"

NO_MANAGER: Final = "is not a swarm manager"
"""What a worker says, and also a node that is in no cluster."""

OF_WORKERS: Final = "Worker nodes can't be used"
"""What only a worker says."""

NO_SUITABLE_NODE: Final = "no suitable node"
"""Begins the error of a task that the scheduler cannot place."""

NODES_UNAVAILABLE: Final = "not available for new tasks"
NO_RESOURCES: Final = "insufficient resources"
UNMET_CONSTRAINTS: Final = "scheduling constraints not satisfied"
HOST_PORT_IN_USE: Final = "host-mode port already in use"
"""These four are among the reasons in that error."""

PORT_TAKEN: Final = ("port is already allocated", "bind: address already in use")
"""What the engine says if another container or program has a port of the host."""

NON_ZERO_EXIT: Final = "task: non-zero exit"
"""Begins the error of a task whose container has failed, before the exit code."""

UNHEALTHY: Final = "dockerexec: unhealthy container"
"""The cause in the error of a task that was stopped because its health check failed."""

NO_BIND_SOURCE: Final = "bind source path does not exist"
NO_SPACE: Final = "no space left on device"

NO_PROGRAM: Final = ("executable file not found", "no such file or directory: unknown")
"""What the runtime says if the image lacks the container's command."""

UPDATE_PAUSED: Final = "update paused"
UPDATE_ROLLED_BACK: Final = "update rolled back"
UPDATE_COMPLETED: Final = "update completed"
ROLLBACK_PAUSED: Final = "rollback paused"
ROLLBACK_COMPLETED: Final = "rollback completed"
"""These five begin the message of an update's status."""

DUE_TO_TASK: Final = "due to failure or early termination of task"
"""In the message of an update that has stopped, before the task's ID."""
