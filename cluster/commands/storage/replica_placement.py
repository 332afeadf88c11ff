"""Refuses replicas that would not see the same files, as they cannot run on one node.

They cannot if the service limits its tasks on each node, or if they are spread over the copies of
other storage (`cluster.locality.replicas`). What was spread before a change stays so.
"""

from collections.abc import Collection
from shlex import quote

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.locality.places import is_on_each_node
from cluster.locality.renewal import brings_files
from cluster.locality.replicas import nodes_with_files, spread_storage
from cluster.locality.storage import Storage, storage_map, uses_of
from cluster.model.services.container import Mount
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import has_replicas, is_of_path, limit_per_node
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.host_paths import is_settings_file, is_within, normal_path


def settle_replicas(
    tx: Transaction, before: ClusterState, stack: str, names: Collection[str]
) -> None:
    """Record whether the replicas of the named services share their storage.

    Other services of the stack count if they read a path to which one of these begins to write.

    Raises:
        FailedPrecondition: the replicas of a service should share storage, and cannot.
    """
    named = filter(None, map(tx.state.service_by_name, names))
    of_stack = tx.state.services.find("stack", stack) if stack else []
    for service in {one.id: one for one in (*named, *of_stack)}.values():
        is_settled = service.shares_storage and not limit_per_node(service.spec)
        if is_settled or not has_replicas(service.spec):
            continue
        common = storage_map(tx.state).common_to(service)
        former = before.service(service.id)
        had = storage_map(before).common_to(former) if former is not None else frozenset()
        if common and (service.spec.name in names or not common <= had):
            _settle(tx, before, service, common)


def _settle(
    tx: Transaction, before: ClusterState, service: Service, common: frozenset[Storage]
) -> None:
    former = before.service(service.id)
    spread = common & spread_storage(before, former) if former is not None else frozenset()
    limit = limit_per_node(service.spec)
    gained = sorted(common - spread)
    if limit:
        gained = [one for one in gained if not _may_be_spread(before, service, one)]
    if gained and limit:
        raise _unfit(service, gained[0], limit)
    if gained and spread:
        raise _unchosen(service, gained[0], min(spread))
    tx.update(replace(service, shares_storage=not (limit or spread)))


def _may_be_spread(before: ClusterState, service: Service, storage: Storage) -> bool:
    """Whether replicas that must use several nodes can do with a copy on each."""
    if storage.kind != "volume":
        return False
    copies = len(nodes_with_files(before, storage.name))
    is_deployed_again = copies > 1 and before.service(service.id) is None  # as after `stack down`
    has_project_files = copies == 0 and brings_files(service, storage.name)
    is_only_read = has_project_files and all(map(_has_settings, _mounts(service, storage)))
    return is_deployed_again or is_only_read or is_on_each_node(before, storage.name)


def _mounts(service: Service, storage: Storage) -> list[Mount]:
    return [use.mount for use in uses_of(service) if use.storage == storage]


def _has_settings(mount: Mount) -> bool:
    """Whether a container is likely to only read a mount, even if that lacks ``:ro``."""
    return is_within(normal_path(mount.target), "/etc") or is_settings_file(mount.target)


def _unfit(service: Service, storage: Storage, limit: str) -> FailedPrecondition:
    of_each_node = "`x-stack: {scratch: true}` if it is only a cache"
    if storage.kind == "path":
        of_each_node = "`x-stack: {same_on_all_nodes: true}` if all nodes have the same files"
    elif any(map(is_of_path, _mounts(service, storage))):
        of_each_node = f":ro if it is only read, or {of_each_node}"
    error = FailedPrecondition(
        f"the replicas of service {service.spec.name} must run on one node to see the same files in"
        f" {storage}, which {limit} does not allow: remove that setting, or add {of_each_node}."
        " Members that replicate each other need {{.Task.Slot}} in its name, or `mode: global`"
    )
    return error.about("service", service.spec.name)


def _unchosen(service: Service, storage: Storage, spread: Storage) -> FailedPrecondition:
    error = FailedPrecondition(
        f"the replicas of service {service.spec.name} cannot share {storage}, as they use a copy of"
        f" {spread} on each of their nodes: choose one first, with"
        f" `stack volume use {quote(spread.name)} NODE`"
    )
    return error.about("service", service.spec.name)
