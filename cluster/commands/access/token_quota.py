"""Limits the size of a deploy token's stacks in the state, which every manager keeps in memory.

`guarded_store` checks each transaction of a token with it, after `token_scope`. The limits keep a
manager with 256 MiB of memory alive, whatever a token sends.

An object is in memory up to three times: as a value, as a log entry until the next snapshot, and as
a part of that snapshot while it is written. Values with many small members take far more than their
bytes, and each task has a copy of its service's template, labels and ports.
"""

import contextlib
import functools
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.commands.access.name_owners import OtherStacks
from cluster.commands.access.preview_tokens import check_lifetimes, memory_of_task, preview_count
from cluster.errors import InvalidArgument, PermissionDenied
from cluster.model.cluster import DEFAULT_TASK_HISTORY
from cluster.model.meta import Meta
from cluster.model.services.container import Mount
from cluster.model.services.cron import runs_a_minute
from cluster.model.services.service import Service
from cluster.model.services.timetable import schedule_of
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import extensions_of, runs_of
from cluster.model.tasks.volume_mounts import all_mounts, mounts_of, slots_of
from cluster.model.token import DeployToken
from cluster.model.units import KIB_BYTES, MIB_BYTES
from cluster.orchestrator.scheduled_services import tasks_of_run
from cluster.store.change import Change, Deleted, StoredObject
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import port_settings_of, routes_of

MOST_OBJECTS: Final = 5000
MOST_MIB: Final = 64
MOST_TASKS: Final = 5_000
MOST_SOURCES: Final = 1_000
"""Each allowed source of a port is a rule on every node, and a change loads all of them."""

MOST_VOLUMES: Final = 1_000
"""Counts the volumes that the token's services mount, and those its stacks have left on nodes."""

MOST_PORTS: Final = 2_000
"""Each address of a published port takes a socket on every node."""

MOST_MOUNTS: Final = 20_000
"""If a mount has a template, the leader works out all mounts of that service for each slot."""

_MOST_PLACEHOLDERS: Final = 4
_PLACEHOLDER: Final = re.compile(
    r'\{\{[- ]{,2}(?:[\w.]{1,100}|index \.Service\.Labels "[\w./-]{1,100}")[- ]{,2}\}\}'
)
_LONGEST_PLAIN_TEMPLATE: Final = 1024
"""Reconcilers and agents fill in a mount's source and target in the event loop, again and again. So
these may only name a few placeholders, whose cost is known."""

MOST_KIB_OF_PATHS: Final = 512
"""The records of paths are part of the cluster object, which is written as a whole."""

MOST_DOMAINS: Final = 250
MOST_ROUTES: Final = 2_500
MOST_RUNS: Final = 600
MOST_MIB_OF_RUNS: Final = 30
"""What cron jobs may write to the log in a minute: as much as the token may write with requests."""

WRITES_OF_A_TASK: Final = 8
"""About how often a task is written to the log, from its creation to its deletion."""

_FREE_HISTORY_BYTES: Final = 4096  # of each ended task, so that ordinary services pay for none
_SPECS_WRITTEN_BY_A_RUN: Final = 4  # the present and the previous one, at its start and at its end
_COPIES: Final = 3  # of an object in memory: the value, the log entry and the snapshot
_MEMBER_BYTES: Final = 80
"""What a small member takes, for example a label; measured."""

_MOST_KNOWN: Final = 20_000  # sizes that `Sizes` remembers


class _Quota(NamedTuple):
    """How much a token's stacks have of something, how much they may have, and its name."""

    used: int
    limit: int
    name: str


class Sizes:
    """What objects take in a manager's memory; it remembers what it has measured."""

    def __init__(self) -> None:
        self._known: dict[tuple[str, Meta], int] = {}

    def of(self, item: StoredObject) -> int:
        """Return how many bytes an object takes."""
        key = item.id, item.meta
        size = self._known.get(key)  # another thread may clear them at any time
        if size is None:
            if len(self._known) > _MOST_KNOWN:
                self._known.clear()
            as_json = msgspec.json.encode(item)
            members = as_json.count(b",") + as_json.count(b"{") + as_json.count(b"[")
            size = encoded_bytes(item) * _COPIES + members * _MEMBER_BYTES
            self._known[key] = size
        return size


def encoded_bytes(value: object) -> int:
    """Return the size of a value in the log."""
    return len(msgspec.msgpack.encode(value))


def written_bytes(change: Change, before: ClusterState) -> int:
    """Return what a change writes to the log, with one copy of the tasks that it leads to."""
    size = encoded_bytes(change)
    item = change.item
    if isinstance(item, Service) and not isinstance(change, Deleted):
        old = before.service(item.id)
        if old is None or (old.spec, old.job_iteration) != (item.spec, item.job_iteration):
            size += _task_count(before, item) * _task_bytes(item)
    return size


def check_quota(tx: Transaction, before: ClusterState, token: DeployToken, sizes: Sizes) -> None:
    """Check that a transaction does not let a token's stacks grow beyond the limits.

    Changes that make them smaller than in the state `before` are always allowed.

    Raises:
        PermissionDenied: they grow beyond a limit, which the message names.
    """
    if all(isinstance(change, Deleted) for change in tx.changes):
        return
    check_lifetimes(tx, before, token)
    quotas = _measure_quotas(tx.state, token, sizes)
    if all(quota.used <= quota.limit for quota in quotas):
        return
    for quota, former in zip(quotas, _measure_quotas(before, token, sizes), strict=True):
        if quota.used > quota.limit and quota.used > former.used:
            raise _exceeded(token, quota.used, quota.limit, quota.name)


def limit_mounts(tx: Transaction, token: DeployToken) -> None:
    """Install a guard in `tx` that refuses too many new mounts as services are written.

    `check_quota` comes too late for them, as they could fill the memory before it runs.
    """
    added = 0

    def guard(service: Service) -> None:
        nonlocal added
        former = tx.state.service(service.id)
        added += _mount_count(service) - (_mount_count(former) if former else 0)
        if added > MOST_MOUNTS:
            raise _exceeded(token, added, MOST_MOUNTS, "mounts")

    tx.guard = guard


def _exceeded(token: DeployToken, count: int, limit: int, what: str) -> PermissionDenied:
    return PermissionDenied(
        f"deploy token {token.name} may have {limit} {what}, and its stacks would have {count}:"
        " remove what is not needed, or ask an administrator to deploy it"
    ).naming_no_others()


def _measure_quotas(state: ClusterState, token: DeployToken, sizes: Sizes) -> list[_Quota]:
    """Measure a token's stacks against each quota."""
    own = [item for stack, item in _items_of_stacks(state) if token.covers(stack)]
    services = [item for item in own if isinstance(item, Service)]
    size = sum(map(sizes.of, own)) + _COPIES * _bytes_of_tasks(state, token, services)
    routes = [route for one in services for route in routes_of(one.spec.labels)]
    runs = 0
    run_bytes = 0
    for service in services:
        if schedule := schedule_of(service.spec.labels):
            count = runs_a_minute(schedule.text)
            runs += count
            run_bytes += count * _bytes_of_run(state, service)
    path_bytes = _bytes_of_paths(state, token)
    return [
        *_quotas_of_previews(state, token),
        _Quota(len(own), MOST_OBJECTS, "objects"),
        _Quota(sum(map(_wanted_tasks, services)), MOST_TASKS, "tasks"),
        _Quota(_rounded_up(size, MIB_BYTES), MOST_MIB, "MiB of the managers' memory"),
        _Quota(
            sum(map(_port_count, services)), MOST_PORTS, "published ports, counted for each address"
        ),
        _Quota(sum(map(_allowed_source_count, services)), MOST_SOURCES, "allowed sources of ports"),
        _Quota(_volume_count(state, token, services), MOST_VOLUMES, "volumes"),
        _Quota(sum(map(_mount_count, services)), MOST_MOUNTS, "mounts"),
        _Quota(
            sum(map(_costly_mount_count, services)),
            0,
            f"mounts whose template does more than name up to {_MOST_PLACEHOLDERS} placeholders",
        ),
        _Quota(_rounded_up(path_bytes, KIB_BYTES), MOST_KIB_OF_PATHS, "KiB of records of paths"),
        _Quota(len({route.name for route in routes}), MOST_DOMAINS, "domains"),
        _Quota(len(routes), MOST_ROUTES, "paths of domains"),
        _Quota(runs, MOST_RUNS, "runs of cron jobs a minute"),
        _Quota(
            _rounded_up(run_bytes, MIB_BYTES),
            MOST_MIB_OF_RUNS,
            "MiB of cron jobs' settings written a minute",
        ),
    ]


def _quotas_of_previews(state: ClusterState, token: DeployToken) -> list[_Quota]:
    """Measure the number of a token's previews, and the memory that their tasks may take."""
    if token.previews is None:
        return []
    counted = [(service, _task_count(state, service)) for service in state.services]
    runs = (task for task in state.tasks.find("one-off", "") if not task.status.state.is_terminal)
    counted += ((run, 1) for run in filter(None, map(state.service_of, runs)))
    memory_bytes = sum(
        count * memory_of_task(service.spec)
        for service, count in counted
        if token.covers(stack_of(service.spec.labels))
    )
    return [
        _Quota(preview_count(token, state), token.previews.most_previews, "previews"),
        _Quota(
            _rounded_up(memory_bytes, MIB_BYTES),
            token.previews.most_memory_bytes // MIB_BYTES,
            "MiB as the memory limits of its tasks",
        ),
    ]


def _rounded_up(size_bytes: int, unit_bytes: int) -> int:
    """Return a size in whole units, of which the last may be incomplete."""
    return (size_bytes + unit_bytes - 1) // unit_bytes


def _bytes_of_tasks(state: ClusterState, token: DeployToken, services: Iterable[Service]) -> int:
    """Return the size of the tasks of a token's services.

    For each service, the size of the tasks that it will have is compared with the size of those
    that it has, and the larger counts. Tasks outlive their spec in a paused update, and they
    outlive their service while they stop.
    """
    found: Counter[str] = Counter()
    covers = functools.cache(token.covers)
    for task in state.tasks:
        if covers(stack_of(task.service_labels)):
            size = encoded_bytes((task.spec, task.service_labels, task.endpoint_spec))
            free = _FREE_HISTORY_BYTES if task.status.state.is_terminal else 0
            found[task.service_id] += max(0, size - free)
    for service in services:
        size = _task_bytes(service)
        policy = service.spec.task_template.restart_policy
        attempts = (policy.max_attempts or 0) if policy else 0
        ended = max(DEFAULT_TASK_HISTORY - 1, attempts)  # the ended tasks that a slot keeps
        size += ended * max(0, size - _FREE_HISTORY_BYTES)
        found[service.id] = max(found[service.id], _task_count(state, service) * size)
    return found.total()


def _bytes_of_paths(state: ClusterState, token: DeployToken) -> int:
    table = state.cluster.project_paths if state.cluster is not None else {}
    return encoded_bytes({stack: one for stack, one in table.items() if token.covers(stack)})


def _bytes_of_run(state: ClusterState, service: Service) -> int:
    """Count a run's tasks, and the service with both its specs at the run's start and end."""
    tasks = _task_count(state, service) * _task_bytes(service) * WRITES_OF_A_TASK
    larger_spec = max(encoded_bytes(service.spec), encoded_bytes(service.previous_spec))
    return tasks + _SPECS_WRITTEN_BY_A_RUN * larger_spec


def _task_bytes(service: Service) -> int:
    spec = service.spec
    return encoded_bytes((spec.task_template, spec.labels, spec.endpoint_spec))


def _task_count(state: ClusterState, service: Service) -> int:
    return len(state.nodes) if service.spec.is_global else _wanted_tasks(service)


def _volume_count(state: ClusterState, token: DeployToken, services: Iterable[Service]) -> int:
    """Count the names of volumes; one with a template may differ for each task.

    A volume's name decides who owns it, as another token could have given it any label.
    """
    on_nodes = {volume.name for node in state.nodes for volume in node.volumes or ()}
    others = OtherStacks(state, token)
    names = {one for one in on_nodes if token.covers_name(one) and not others.owner_of_name(one)}
    planned = 0
    for service in services:
        mounts = mounts_of(service.spec.task_template)
        sources = {one.source for one in mounts if one.type == "volume" and one.source}
        templates = {source for source in sources if "{{" in source}
        names |= sources - templates
        planned += len(templates) * max(1, _wanted_tasks(service))
    return len(names) + planned


def _items_of_stacks(state: ClusterState) -> Iterator[tuple[str, StoredObject]]:
    """Yield the objects that users create in stacks, with the stack's name."""
    for item in (*state.services, *state.networks, *state.secrets, *state.configs):
        yield stack_of(item.spec.labels), item
    for run in filter(None, map(state.service_of, state.tasks.find("one-off", ""))):
        yield stack_of(run.spec.labels), replace(run, spec=replace(run.spec, mode=None))
    for stack in state.stacks:
        yield stack.name, stack
    for revision in state.revisions:
        yield revision.stack, revision


def _mount_count(service: Service) -> int:
    template = service.spec.task_template
    of_project = extensions_of(template).container.project_files
    return len(slots_of(service)) * len(all_mounts(template)) + len(of_project)


def _costly_mount_count(service: Service) -> int:
    mounts: list[Mount] = []
    with contextlib.suppress(InvalidArgument):  # a step with invalid settings never runs
        for run in runs_of(service.spec):
            mounts += mounts_of(run.spec.task_template)
    return sum(_is_costly(mount.source) or _is_costly(mount.target) for mount in mounts)


def _is_costly(text: str) -> bool:
    if "{{" not in text:
        return False
    rest = _PLACEHOLDER.sub("", text, count=_MOST_PLACEHOLDERS)
    return "{{" in rest or len(text) > _LONGEST_PLAIN_TEMPLATE


def _port_count(service: Service) -> int:
    ports = service.spec.ports
    return len(ports) + sum(len(one.addresses[1:]) for one in port_settings_of(service.spec.labels))


def _allowed_source_count(service: Service) -> int:
    lists = {(port.allow, port.allow_at) for port in port_settings_of(service.spec.labels)}
    return sum(len(allow) * max(1, len(at)) for allow, at in lists)  # equal lists share rules


def _wanted_tasks(service: Service) -> int:
    spec = service.spec
    if spec.is_global:
        return 0  # one task per node is not counted
    return max(spec.total_completions if spec.is_job else spec.replicas, tasks_of_run(spec))
