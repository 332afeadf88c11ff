"""Delays restarts in the stacks of a deploy token when they write too much to the managers' logs.

Containers that end again and again need no request, so no quota sees them. `controller` passes
each plan through here. Updates and replacements of lost tasks never wait.
"""

from msgspec.structs import replace

from cluster.commands.token_quota import WRITES_OF_A_TASK, encoded_bytes
from cluster.log import log
from cluster.model.stack import stack_of
from cluster.model.task import Task
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.orchestrator.restart_policy import ended_by_itself
from cluster.rpc.write_limit import WriteLimit
from cluster.store.change import Plan
from cluster.store.state import ClusterState


def with_limited_restarts(
    plan: Plan, state: ClusterState, rates: WriteLimit, now: Timestamp, monotonic_s: float
) -> Plan:
    """Charge the restarts of a plan to `rates`, and let those beyond the limit start later."""
    if not plan.create or not state.tokens:
        return plan
    tasks = (one for one in plan.update if isinstance(one, Task))
    ended = {(task.place, task.spec_version) for task in tasks if ended_by_itself(task)}
    created = list(plan.create)
    for number, task in enumerate(plan.create):
        if isinstance(task, Task) and (task.restarts or (task.place, task.spec_version) in ended):
            stack = stack_of(task.service_labels)
            covering = (one for one in state.tokens if one.covers(stack))
            # The narrowest pays: a token for all stacks must not make them wait for each other.
            token = max(covering, key=lambda one: min(map(len, one.stacks)), default=None)
            if token is None:
                continue
            wait_s = rates.wait_s(token.id, monotonic_s)
            rates.record(token.id, WRITES_OF_A_TASK * encoded_bytes(task), monotonic_s)
            if wait_s and (due := after(now, int(wait_s * SECOND_NS))) > task.start_after:
                log.warning("too many restarts, delaying", token=token.name, task=task.name)
                created[number] = replace(task, desired_state=TaskState.READY, start_after=due)
                plan = replace(plan, wake_at=min(due, plan.wake_at or due))
    return replace(plan, create=tuple(created))
