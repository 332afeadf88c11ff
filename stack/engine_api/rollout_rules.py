"""Defines the states of a deployment, and the messages of tasks and revisions that are codes.

The leader watches each deployment as a *rollout*, and `cluster.conditions` judges it.

The messages below are stored, and are compared as a whole, also by other releases and by the
dashboard. So they are part of the stored format, and are not reworded.
"""

from collections.abc import Iterable, Mapping
from typing import Final, Literal

from stack.engine_api.extensions import dependencies_of

RolloutState = Literal["under way", "held", "going back", "back", "stuck"]
"""A deployment is "held" once it has succeeded, and "back" once it is rolled back."""

RolloutOutcome = Literal[RolloutState, "failed"]
"""The API shows a deployment as "failed" that has failed and was not rolled back."""

OnFailure = Literal["atomic", "return", "stay"]
"""What follows a failure: with ``--atomic``, by default, and with ``--no-atomic``."""

RolloutFailure = Literal["", "failed", "unschedulable", "timed out"]

UNDECIDED: Final = ("under way", "going back")
"""States in which the managers have not decided yet, or not carried out what they decided."""

LONGEST_ROLLOUT_S: Final = 7 * 24 * 3600
"""How long the managers watch a deployment at most, and let its tasks run."""

MOST_CRASHES: Final = 3
"""Failures in one slot after which a service is not waited for."""

RESTART_DELAY_S: Final = 5.0
"""The cluster's default, which applies where a spec has none."""

FIRST_START_S: Final = 240
"""How long a container with a volume and no start period may fail its first health checks.

This is shorter than a deployment's default timeout, so an update ends with the task's error.
"""

UPDATING: Final = ("updating", "rollback_started")
"""States of an update that has not ended."""

PAUSED: Final = ("paused", "rollback_paused")
"""States of an update that has failed, and was left as it is."""

AFTER_FAILURE: Final = "after {} failed"
ROLLBACK_TO: Final = "rollback to {}"
"""Messages of revisions, with the number of an earlier one."""

BACK_AFTER_FAILURE: Final = "back to {}, as {} failed"
"""Message of the revision with which the managers have undone a deployment."""

AS_ROLLED_BACK: Final = "as rolled back"
"""Message of a revision that records the state after automatic rollbacks of services."""

PRUNED: Final = "pruned"
"""Message of a revision that records the removal of objects that the files no longer name."""

REJECTED_BY_ENFORCER: Final = "task rejected by constraint enforcer"
"""Message of a task that its node no longer fits; another node may run its replacement."""

LOST_WITH_ENGINE: Final = "stopped with its host or Docker Engine"
"""Message of a failed task whose exit code, even 0, says nothing about its work."""

COMPLETED_FOR_GOOD: Final = "finished for good"
STOPPED_FROM_OUTSIDE: Final = "stopped from outside"
"""Messages of complete tasks. A stored task may say only "finished".

The first is for a service with `MAY_COMPLETE_LABEL` whose container has ended by itself. With the
second the container got a signal through its engine, or ended while its node could not watch.
"""


def awaited_services(labels: Iterable[Mapping[str, str]]) -> set[str]:
    """Return the names of the services on whose completion services with these labels depend."""
    return {
        name
        for of_service in labels
        for name, dependency in dependencies_of(of_service).items()
        if dependency.condition == "service_completed_successfully"
    }
