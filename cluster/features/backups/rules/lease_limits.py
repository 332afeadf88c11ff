"""Reads how long a task may run on its lease, for `node.fences` and for the leader's rules."""

from cluster.locality.policies import policies_of
from cluster.model.tasks.task import Task


def limits_of(task: Task) -> dict[str, int]:
    """Return for how many seconds a task may go on without a manager, by volume."""
    return {
        name: policy.failover_after_s
        for name, policy in policies_of(task)
        if policy.failover_after_s
    }
