"""Records the node whose copy of a volume or path a user has chosen, for ``stack volume use``.

Spread replicas (`cluster.locality.replicas`) then share that copy. They run on one node, so the
choice is also one for their other storage, and for the other spread services that have some of it.
"""

from collections.abc import Callable, Collection
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.volumes.paths import use_path
from cluster.locality.databases import may_be_database
from cluster.locality.homes import home_node, use_volume
from cluster.locality.left_volumes import with_left
from cluster.locality.places import is_on_each_node
from cluster.locality.replicas import spread_storage
from cluster.locality.storage import Storage
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import has_replicas, limit_per_node
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.host_paths import normal_path, overlap


class _Spread(NamedTuple):
    """Services with spread replicas, and the storage of which they have a copy on each node."""

    services: list[Service]
    storage: list[Storage]


def choose_volume(tx: Transaction, name: str, node: Node) -> None:
    """Let tasks use a volume as it is on a node.

    Raises:
        ClusterError: it is in use on another node, or its replicas cannot share it.
    """
    chosen = Storage("volume", name)
    spread = _spread_with(tx.state, lambda storage: storage == chosen)
    use_volume(tx, name, node)
    _gather(tx, spread, node)


def choose_path(tx: Transaction, name: str, node: Node, stack: str | None) -> list[str]:
    """Let services use a path as it is on a node; the result and errors are those of `use_path`."""

    def is_chosen(storage: Storage) -> bool:
        is_of_stack = storage.kind == "path" and stack in (None, storage.stack)
        return is_of_stack and overlap(storage.name, normal_path(name))

    _gather(tx, _spread_with(tx.state, is_chosen), node)
    return use_path(tx, name, node, stack)


def _spread_with(state: ClusterState, is_chosen: Callable[[Storage], bool]) -> _Spread:
    """Return the spread services with the chosen storage, and those that storage joins to them."""
    found = _Spread([], [])
    others = {service.id: spread_storage(state, service) for service in state.services}

    def is_joined(own: Collection[Storage]) -> bool:
        return any(is_chosen(one) or any(map(one.overlaps, found.storage)) for one in own)

    while joined := [service for service in state.services if is_joined(others[service.id])]:
        for service in joined:
            _check_may_share(state, service)
            found.services.append(service)
            found.storage.extend(sorted(others[service.id].difference(found.storage)))
            others[service.id] = frozenset()
    return found


def _check_may_share(state: ClusterState, service: Service) -> None:
    name = service.spec.name
    if has_replicas(service.spec) and may_be_database(state, service.spec):
        raise FailedPrecondition(
            f"the replicas of the database {name} would all run on the same files",
            f"run `stack service scale {name}=0`, choose again, and scale it to 1",
        )
    if limit := limit_per_node(service.spec):
        raise FailedPrecondition(
            f"the replicas of service {name} cannot all run on one node",
            f"deploy it without {limit} first",
        )


def _gather(tx: Transaction, spread: _Spread, node: Node) -> None:
    """Bind spread replicas to a node; `ConstraintEnforcer` then replaces those on other nodes."""
    for volume in (one.name for one in spread.storage if one.kind == "volume"):
        home = home_node(tx.state, volume)
        if home is None or home.id != node.id:
            use_volume(tx, volume, node)  # it would refuse this once the replicas are bound
        if not is_on_each_node(tx.state, volume):
            _leave_other_copies(tx, volume, node)
    for service in spread.services:
        tx.update(replace(service, shares_storage=True, follows_storage=True))
    for path in (one for one in spread.storage if one.kind == "path"):
        use_path(tx, path.name, node, path.stack)


def _leave_other_copies(tx: Transaction, name: str, node: Node) -> None:
    """Have the volumes of a name on the other nodes set aside, so that nothing starts on them."""
    cluster = tx.state.cluster
    if cluster is None:
        return
    for other in tx.state.nodes:
        if other.id != node.id and any(one.name == name for one in other.volumes or ()):
            cluster = with_left(cluster, name, other.id, other.shown_name, tx.now)
    tx.update(cluster)
