"""Lists the reasons for which a task has an error; the API shows one as ``Status.Reason``.

Programs decide by the reason. The error's text may quote a container's output, and is only shown.
A task that release 0.7.0 has stored or reported has a text and no reason.
"""

from typing import Final, Literal, get_args

UnplacedReason = Literal[
    "no-node",  # for another cause than the following ones
    "nodes-unavailable",
    "no-resources",
    "unmet-constraints",
    "host-port-in-use",
    "disks-full",
    "data-unavailable",  # a person has to say where its data is, or to bring its node back
    "data-restorable",  # its stack has lost volumes, which can be restored from backups
]

NodeReason = Literal[
    "no-image",
    "no-space",
    "no-bind-source",
    "no-program",  # the image lacks it, so a replacement would fail too
    "port-taken",
    "not-started",  # for another cause than the five above
    "hook-running",
    "hook-failed",
    "not-healthy-yet",
    "unhealthy",  # its container is left running
    "stopped-unhealthy",
    "port-closed",  # that of a domain
    "exited",  # with another code than 0
    "out-of-memory",
    "fenced",  # its node has stopped it, as another node may take over its data
    "lost-with-engine",
    "container-gone",
    "internal-error",
]

TaskReason = Literal["", "waiting", UnplacedReason, NodeReason]
"""A task is "waiting" for something that ends by itself, such as the move of its volume."""

UNPLACED: Final[frozenset[TaskReason]] = frozenset(get_args(UnplacedReason))
"""The scheduler finds no node for the task."""

OF_CHECK: Final[frozenset[TaskReason]] = frozenset(
    {"not-healthy-yet", "unhealthy", "stopped-unhealthy"}
)
"""The task's health check fails. A task keeps the first two when it is shut down."""
