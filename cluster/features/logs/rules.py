"""Decides whose logs a user gets, and which kept logs a node removes.

Names are reused, so a stack's name alone gives no right to a log. The *present* stack of a name has
had services without a break until now. An *earlier* one had lost all its services before that.
"""

import heapq
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.access.token_scope import stack_of_task
from cluster.commands.cluster import the_cluster
from cluster.commands.stack_revisions import services_of_stack
from cluster.features.logs.record import FORMAT, LogRecord
from cluster.features.logs.steps import Scope, Wanted
from cluster.model.log_retention import LogRetention
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.log_search import Source
from stack.engine_api.well_known import DETACHED, RUN_LABEL

SHORT_ID_CHARACTERS: Final = 12
"""Lists show so much of an ID. A shorter name could begin an ID by chance."""

MOST_LOGS: Final = 20_000
"""Each log counts as at least this fraction of the budget, since a search reads all records."""

KEPT_DELETIONS: Final = 200
"""The cluster remembers so many stacks whose logs were deleted; every node is sent all of them."""


class StoredLog(NamedTuple):
    """A kept log, and the space that it takes on the disk."""

    record: LogRecord
    size_bytes: int


def scope_of(state: ClusterState, wanted: Wanted, *, is_administrator: bool) -> Scope:
    """Return what a caller may get, from the part of the state that the caller may see.

    An administrator gets earlier stacks on request, and if nothing has the wanted name at present.
    """
    if wanted.stack:
        services = services_of_stack(state, wanted.stack)
    elif named := state.service_by_name(wanted.service):
        services = [named]
    else:
        services = list(state.services)
    is_present = bool(services) if wanted.stack else bool(state.service_by_name(wanted.service))
    stacks = {stack_of(service.spec.labels) for service in services} - {""}
    runs = (task for task in state.tasks.find("one-off", "") if _is_asked(state, task, wanted))
    return Scope(
        services=frozenset([*(one.id for one in services), *(run.service_id for run in runs)]),
        began={stack: _began_at(state, stack) for stack in stacks},
        has_earlier=is_administrator and (wanted.has_all or not is_present),
    )


def is_selected(record: LogRecord, wanted: Wanted, scope: Scope) -> bool:
    """Whether a search includes a container."""
    if wanted.is_only_first_failure and not record.is_first_failure:
        return False
    is_of_present_service = record.service_id in scope.services
    began = scope.began.get(record.stack)
    is_of_present_stack = began is not None and record.created_at >= began
    if not (is_of_present_service or is_of_present_stack or scope.has_earlier):
        return False
    if record.step and record.exit_code == 0 and not wanted.has_all:
        return False
    if wanted.stack and is_of_present_service:  # its label may be newer than the task
        return wanted.slot in {0, record.slot}
    return _has_name(record, wanted)


def is_private(source: Source) -> bool:
    """Whether a log may be the output of an attached run, such as the dump of a database.

    A run has its own ID in place of a service's. Logs that 0.5.0 has kept do not say which runs
    were detached.
    """
    return bool(source.task_id) and source.task_id == source.service_id and not source.is_detached


def tasks_on_nodes(state: ClusterState, wanted: Wanted) -> dict[str, list[Task]]:
    """Return by the ID of a node those of the wanted tasks that have had a container."""
    found = defaultdict(list)
    for task in state.tasks:
        if wanted.is_only_first_failure and task.status.state is not TaskState.FAILED:
            continue
        if task.status.container is not None and _is_asked(state, task, wanted):
            found[str(task.node_id)].append(task)
    return found


def record_of_task(task: Task, stack: str) -> LogRecord:
    """Return what a task says about its containers."""
    return LogRecord(
        format=FORMAT,
        container_id="",
        task_id=task.id,
        name=task.name,
        service=task.service_name,
        service_id=task.service_id,
        stack=stack,
        slot=task.slot if task.one_off is None else 0,
        is_detached=(task.spec.container.labels or {}).get(RUN_LABEL) == DETACHED,
        created_at=task.meta.created_at,
    )


def set_limits(tx: Transaction, max_age_ns: int | None, max_bytes: int | None) -> LogRetention:
    """Change the limits that are given, and return the settings."""
    cluster = the_cluster(tx.state)
    retention = cluster.log_retention
    if max_age_ns is not None:
        retention = replace(retention, max_age_ns=max_age_ns)
    if max_bytes is not None:
        retention = replace(retention, max_bytes=max_bytes)
    tx.update(replace(cluster, log_retention=retention))
    return retention


def delete_logs(tx: Transaction, stack: str) -> LogRetention:
    """Record that a stack's logs up to now are to be deleted, and return the settings."""
    cluster = the_cluster(tx.state)
    before = cluster.log_retention.deleted
    others = sorted(before.keys() - {stack}, key=lambda name: (before[name], name))
    deleted = {name: before[name] for name in others[1 - KEPT_DELETIONS :]}
    deleted[stack] = Timestamp(max(tx.now, before.get(stack, 0) + 1))
    retention = replace(cluster.log_retention, deleted=deleted)
    tx.update(replace(cluster, log_retention=retention))
    return retention


def is_due(record: LogRecord, retention: LogRetention, now: Timestamp) -> bool:
    """Whether a kept log is too old, or a user has deleted its stack's logs since it was kept."""
    deleted_at = retention.deleted.get(record.stack, 0)
    is_deleted = record.created_at <= deleted_at and record.deleted_until < deleted_at
    return is_deleted or now - record.kept_at >= retention.max_age_ns


def beyond_budget(
    logs: Sequence[StoredLog], max_bytes: int, previews: Collection[str] = ()
) -> list[StoredLog]:
    """Return the logs to remove so that the others fit into the budget."""
    least_bytes = max_bytes // MOST_LOGS
    charged = [one._replace(size_bytes=max(one.size_bytes, least_bytes)) for one in logs]
    return _to_free(charged, sum(one.size_bytes for one in charged) - max_bytes, previews)


def beyond_room(
    logs: Sequence[StoredLog], room_bytes: int, previews: Collection[str] = ()
) -> list[StoredLog]:
    """Return the logs to remove so that the others fit the disk, as `excess_bytes` defines it."""
    return _to_free(logs, excess_bytes(sum(one.size_bytes for one in logs), room_bytes), previews)


def excess_bytes(used_bytes: int, room_bytes: int) -> int:
    """Return how much must go so that logs take no more than the room that they leave.

    `room_bytes` is the free space above the disk's reserve, and may be negative. On a small disk,
    logs that filled all of it would leave nothing for the next burst of a running service.
    """
    return max(0, used_bytes - max(0, used_bytes + room_bytes) // 2)


def _to_free(
    logs: Sequence[StoredLog], needed_bytes: int, previews: Collection[str]
) -> list[StoredLog]:
    """Return the logs to remove for so much space; those of the `previews` go first."""
    first = _of_largest((one for one in logs if one.record.stack in previews), needed_bytes)
    needed_bytes -= sum(one.size_bytes for one in first)
    others = (one for one in logs if one.record.stack not in previews)
    return first + _of_largest(others, needed_bytes)


def _of_largest(logs: Iterable[StoredLog], needed_bytes: int) -> list[StoredLog]:
    """Return the logs to remove for so much space, each from the stack that then uses most."""
    of_stack = defaultdict(list)
    for one in logs:
        of_stack[one.record.stack].append(one)
    queues = {stack: _most_valuable_first(found) for stack, found in of_stack.items()}
    largest = [(-sum(one.size_bytes for one in found), name) for name, found in queues.items()]
    heapq.heapify(largest)
    chosen = []
    while largest and needed_bytes > 0:
        negative_bytes, stack = heapq.heappop(largest)
        victim = queues[stack].pop()
        chosen.append(victim)
        needed_bytes -= victim.size_bytes
        if queues[stack]:
            heapq.heappush(largest, (negative_bytes + victim.size_bytes, stack))
    return chosen


def _most_valuable_first(logs: Iterable[StoredLog]) -> list[StoredLog]:
    """Sort the logs of a stack: each service's oldest failure, other first failures, the rest.

    Within each group the newest log comes first.
    """
    by_age = sorted(logs, key=lambda one: (one.record.ended_at, one.record.container_id))
    oldest_failures = []
    first_failures = []
    others = []
    failed_services = set()
    for one in by_age:
        if one.record.has_failed and one.record.service not in failed_services:
            failed_services.add(one.record.service)
            oldest_failures.append(one)
        elif one.record.is_first_failure:
            first_failures.append(one)
        else:
            others.append(one)
    return list(reversed([*others, *first_failures, *oldest_failures]))


def _began_at(state: ClusterState, stack: str) -> Timestamp:
    """Return since when a stack is known to exist; its revisions are archived when it ends.

    A rollback brings archived revisions back, and updates them. So the time of their creation may
    be that of an earlier stack, but the time of their last update is not.
    """
    times = [service.meta.created_at for service in services_of_stack(state, stack)]
    times += [revision.meta.updated_at for revision in state.revisions_of(stack)]
    return min(times)


def _is_asked(state: ClusterState, task: Task, wanted: Wanted) -> bool:
    return _has_name(record_of_task(task, stack_of_task(state, task)), wanted)


def _has_name(record: LogRecord, wanted: Wanted) -> bool:
    if wanted.slot not in {0, record.slot}:
        return False
    if wanted.stack:
        return record.stack == wanted.stack
    if wanted.service:
        return record.service == wanted.service
    name = wanted.name
    is_id = len(name) >= SHORT_ID_CHARACTERS and record.task_id.startswith(name)
    return is_id or name in {record.stack, record.service, record.name}
