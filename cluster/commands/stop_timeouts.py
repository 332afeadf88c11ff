"""Gives the present tasks of services another time to stop than their stop grace period.

That is what ``stack stop -t`` asks for. The services stay as they are, so no task is replaced. A
`StopTimeout` ends soon unless its client renews it, so a client that was killed leaves none behind.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.model.ids import ServiceId
from cluster.model.tasks.task import StopTimeout, Task
from cluster.model.units import SECOND_NS, after
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.stop_timeouts import LIFETIME_S


def set_stop_timeout(tx: Transaction, service_ids: Iterable[ServiceId], seconds: int) -> None:
    """Set or renew the time that the tasks of services get if they are stopped soon.

    It also applies to tasks that are stopping already, counted from now.
    """
    timeout = StopTimeout(grace_ns=seconds * SECOND_NS, until=after(tx.now, LIFETIME_S * SECOND_NS))
    for task in _live_tasks(tx.state, service_ids):
        is_stopping_so = not task.is_wanted and task.stop_grace_ns == timeout.grace_ns
        if not is_stopping_so:
            tx.update(replace(task, stop_timeout=timeout))


def clear_stop_timeout(tx: Transaction, service_ids: Iterable[ServiceId]) -> None:
    """Give the tasks that were not told to stop their stop grace period back."""
    for task in _live_tasks(tx.state, service_ids):
        if task.is_wanted and task.stop_timeout is not None:
            tx.update(replace(task, stop_timeout=None))


def _live_tasks(state: ClusterState, service_ids: Iterable[ServiceId]) -> list[Task]:
    tasks = (task for one in service_ids for task in state.tasks_of_service(one))
    return [task for task in tasks if not task.status.state.is_terminal]
