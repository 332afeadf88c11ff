"""Declares the metrics that only the leader keeps current.

Each manager counts while it leads: add up the counters of all managers.
"""

from typing import Final

from cluster.metrics.page import counter, gauge, histogram

_SERVICE: Final = ("service", "stack")
_NODE: Final = ("node_id", "node_name")

RAFT_LAG: Final = gauge(
    "stackyard_raft_lag_entries", "Committed log entries that a manager lacks.", *_NODE
)
START_TIME: Final = histogram(
    "swarm_dispatcher_scheduling_delay_seconds", "Time from the creation of a task until it runs."
)
TASK_FAILURES: Final = counter(
    "stackyard_task_failures_total",
    "Tasks of a service that have failed, were rejected or have turned unhealthy.",
    *_SERVICE,
)
UPDATES: Final = counter(
    "stackyard_service_updates_total", "Updates of services that have ended, by result.", "result"
)
DEPLOYMENTS: Final = counter(
    "stackyard_stack_deployments_total", "Deployments of stacks that were accepted."
)
ROLLOUTS: Final = counter(
    "stackyard_stack_rollouts_total",
    "Deployments that have ended, by result.",
    "result",
)
