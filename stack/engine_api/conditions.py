"""Defines the phases and reasons with which the managers describe the condition of a service.

`cluster.conditions` chooses them, and docs/reference/conditions.md has them in a table.
"""

from typing import Final, Literal

Phase = Literal[
    "waiting", "starting", "updating", "running", "completed", "rolling back", "stopped", "failed"
]

StartWait = Literal["", "old task", "next try"]
"""What a task waits for that is prepared, but must not start yet."""

ReasonCode = Literal[
    "paused",
    "rolled-back",
    "no-node",
    "lost-data",
    "node-down",
    "cannot-run",
    "crashed",
    "unstable",
    "loop",
    "waiting",
    "unpublished",
    "dependency",
    "unhealthy",
    "replaced",
    "port",
    "busy",
    "redirect",
    "exits",
    "starting",
    "node",
]

FAULTS: Final = frozenset[ReasonCode](
    ("dependency", "unhealthy", "replaced", "port", "busy", "redirect", "exits", "starting", "node")
)
"""The reasons of a service that does not serve although its containers start or run."""

OF_A_TASK: Final = frozenset[ReasonCode](
    ("paused", "no-node", "lost-data", "cannot-run", "crashed", "waiting")
)
"""The reasons whose cause, the error of a task, says all beside the counts of the service."""
