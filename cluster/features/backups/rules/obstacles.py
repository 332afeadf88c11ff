"""Finds what would keep the services of a stack waiting after the loss of a node.

`stranded` yields the storage that backups do not bring along. While a node is alive, the doctor and
the listing of backups show it through `obstacles`. After the node's loss, restores and failovers
use the same function, so they miss only storage that the user was warned about.

A *group* is storage that services need together on one node. A volume's *policy* is the backup
settings of its mount.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from cluster.features.backups.rules.anonymous import (
    AnonymousVolume,
    anonymous_in,
    unadopted_volumes,
)
from cluster.features.backups.rules.groups import (
    BackupSet,
    below_dumps,
    desired_backups,
    group_of,
    groups_of,
)
from cluster.features.backups.rules.health import good_sets, with_data
from cluster.features.volumes.paths import KeptPath, kept_paths
from cluster.features.volumes.rules import why_not_on
from cluster.locality.homes import home_node, homes_of
from cluster.locality.paths import is_on_network
from cluster.locality.places import VolumePlaces, suits
from cluster.locality.renewal import is_dispensable, is_renewable
from cluster.locality.storage import Storage, StorageGroup, Use, storage_map, uses_of
from cluster.locality.twins import twins_at
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import extensions_of
from cluster.model.units import Timestamp
from cluster.model.volumes.mount_policy import policy_of
from cluster.store.state import ClusterState
from stack.engine_api.host_paths import held_paths_in, normal_path
from stack.engine_api.path_records import PathRecord
from stack.engine_api.project_files import shown_path
from stack.engine_api.wording import name_some

_MOST_NAMED: Final = 5  # in one message; the others are counted

Kind = Literal["volume", "project path", "host path", "constraints", "keeper"]


class Stranded(NamedTuple):
    """Storage that stays on `nodes` when the rest of its group is restored."""

    storage: Storage
    nodes: frozenset[NodeId]


class Obstacle(NamedTuple):
    """Something that would keep services of `owner` waiting if `node` were lost.

    The kind "keeper" means that the services cannot start on the nodes that keep their backups.
    """

    owner: str  # see `owner_name`
    node: Node
    kind: Kind
    name: str  # of the storage or the services, as users write it
    reason: str
    remedy: str

    @property
    def text(self) -> str:
        """The sentence for users, without the remedy."""
        loss = f"the loss of {self.node.shown_name}"
        return f"{self.owner} would not come back after {loss}: {self.reason}"


def stranded(
    state: ClusterState, group: StorageGroup, restored: Collection[str], dumps: Collection[str]
) -> Iterator[Stranded]:
    """Yield the storage of a group that has data, and is neither restored nor made anew.

    `restored` are the volumes that come from backups, and `dumps` those of them that are dumps.
    """
    places = VolumePlaces(state, Timestamp(0))
    covered = {*restored, *below_dumps(state, dumps)}
    has_paths = any(storage.kind == "path" for storage in group.storage)
    kept = kept_paths(state, group.services) if has_paths else []

    def is_awaited(name: str) -> bool:
        return not (name in covered or is_renewable(state, name) or is_dispensable(state, name))

    for storage in sorted(group.storage):
        nodes: frozenset[NodeId] = frozenset()
        if storage.kind == "path":
            nodes = _nodes_of_path(state, group, storage, kept)
        elif storage.kind == "volume" and is_awaited(storage.name):
            nodes = places.nodes_with_data(storage.name)
        if nodes:
            yield Stranded(storage, nodes)


def lacking_with(state: ClusterState, chosen: BackupSet) -> list[Storage]:
    """Return the storage for which services would wait after these backups were restored."""
    group = storage_map(state).group_of(Storage("volume", chosen.names[0]))
    left_behind = stranded(state, group, chosen.names, chosen.dumps)
    return [left.storage for left in left_behind if chosen.node.id not in left.nodes]


def obstacles(state: ClusterState, owners: Collection[str] | None = None) -> list[Obstacle]:
    """Return the obstacles of all stacks, or of some `owners`."""

    def is_asked(service: Service) -> bool:
        return owners is None or owner_name(service) in owners

    services = [service for service in state.services if is_asked(service)]
    found = list(_constraint_obstacles(state, services))
    for group in storage_map(state).groups:
        if any(is_asked(service) for service in group.services):
            found += _storage_obstacles(state, group)
            found += _placement_obstacles(state, group)
    if owners is not None:  # a group may also have services of other owners
        found = [obstacle for obstacle in found if obstacle.owner in owners]
    return sorted(
        _with_paths_joined(found), key=lambda obstacle: (obstacle.owner, obstacle.node.id)
    )


def owner_name(service: Service) -> str:
    """Return what comes back as a whole: "stack shop", or "service db" outside of stacks."""
    stack = stack_of(service.spec.labels)
    return f"stack {stack}" if stack else f"service {service.spec.name}"


def owners_with_backups(state: ClusterState) -> set[str]:
    """Return the `owner_name` of each service that needs a volume whose file asks for backups."""
    storages = storage_map(state)
    asked = (group for group in groups_of(state) if not group.is_default)
    needed = (storages.group_of(Storage("volume", group.names[0])) for group in asked)
    return {owner_name(service) for group in needed for service in group.services}


def shown_name(state: ClusterState, storage: Storage) -> str:
    """Name storage as its compose file does, if that is known: ``./data``, else ``volume x``."""
    if storage.kind == "path":
        record = _record_of(state, storage)
        return shown_path(record.path) if record is not None else str(storage)
    group = storage_map(state).group_of(storage)
    if anonymous := anonymous_in(storage_map(state), group).get(storage.name):
        return f"the anonymous volume at {anonymous.target} of {anonymous.service.spec.name}"
    path = _project_path(group.services, storage.name)
    return shown_path(path) if path else str(storage)


def backup_key(state: ClusterState) -> str:
    """Return the key of a compose file that gives a volume backups in this cluster."""
    return "x-stack: {backups: 1}" if len(state.nodes) > 1 else "x-stack: {offsite: true}"


# -- storage ---------------------------------------------------------------------------------


def _nodes_of_path(
    state: ClusterState, group: StorageGroup, path: Storage, kept: Sequence[KeptPath]
) -> frozenset[NodeId]:
    """Return the nodes with the data of a bind mount, unless it is on a network file system."""
    nodes = {one.node_id for one in kept if one.path == path}
    if not nodes:  # a stored service may have no record of its bind mounts
        tasks = (task for service in group.services for task in state.tasks_of_service(service.id))
        nodes = {task.node_id for task in tasks if task.is_wanted and task.node_id}
    return frozenset(node_id for node_id in nodes if not is_on_network(state, node_id, path))


def _owners_of(group: StorageGroup) -> list[str]:
    return sorted({owner_name(service) for service in group.services})


def _storage_obstacles(state: ClusterState, group: StorageGroup) -> Iterator[Obstacle]:
    """Yield the storage of a group that has no backups, for each of its owners and nodes."""
    policies = {
        name: desired.policy
        for name, desired in desired_backups(state).items()
        if name in group.volumes
    }
    dumps = [name for name, policy in policies.items() if policy.dump]
    has_failover = any(policy.failover_after_s for policy in policies.values())
    left_behind = list(stranded(state, group, policies, dumps))
    storages = storage_map(state)
    anonymous = anonymous_in(storages, group)
    named = {left.storage for left in left_behind if left.storage.name not in anonymous}
    for storage, nodes in left_behind:
        volume = anonymous.get(storage.name)
        if volume is not None and named & storages.needs_of_slot(volume.service, volume.slot):
            continue  # it gets backups as soon as the other storage of its slot does
        if not policies and is_left_to_peers(state, storage):
            continue
        shown = shown_name(state, storage)
        reason = f"{shown} has no backups"
        if has_failover:
            reason += "; there is no automatic failover without it"
        kind, remedy = _advice(state, group, storage, anonymous)
        for owner in _owners_of(group):
            for node_id in sorted(nodes):
                if node := state.node(node_id):
                    yield Obstacle(owner, node, kind, shown, reason, remedy)


def _advice(
    state: ClusterState,
    group: StorageGroup,
    storage: Storage,
    anonymous: Mapping[str, AnonymousVolume],
) -> tuple[Kind, str]:
    """Return what kind of obstacle some storage is, and how it gets backups."""
    key = backup_key(state)
    if storage.kind == "path" and _is_of_project(state, group, storage):
        return "project path", "run `stack deploy --convert-mounts` in the project's directory"
    if storage.kind == "path":
        return "host path", (
            "keep the data in a named volume; if every node has the same files there, add"
            " `x-stack: {same_on_all_nodes: true}` to the mount"
        )
    if storage.name not in anonymous:
        return "volume", _where_to_add(state, group, storage)
    volume = anonymous[storage.name]
    if volume.name in unadopted_volumes(state.nodes):
        return "volume", adoption_advice(volume.service)
    return "volume", f"mount a named volume with `{key}` at {volume.target}"


def is_left_to_peers(state: ClusterState, volume: Storage) -> bool:
    """Whether a twin on another node may have a volume's data, and its user has declined backups.

    The cluster cannot tell a replica from a shard. It trusts the compose file, which turns both
    kinds of backups off for a volume that may be lost.
    """
    policies = (policy_of(use.mount) for use in _uses_with_peers(state, volume))
    return any(policy.offsite is False and not policy.is_wanted for policy in policies)


def _uses_with_peers(state: ClusterState, volume: Storage) -> Iterator[Use]:
    """Yield the mounts of a volume at which a replica or a member has its data on another node."""
    home = home_node(state, volume.name)
    if volume.kind != "volume" or home is None:
        return
    storages = storage_map(state)

    def named_uses(service: Service) -> Iterator[Use]:
        uses = (use for slot in storages.slots_of(service) for use in uses_of(service, slot))
        return (use for use in uses if not use.is_anonymous)

    for service in storages.group_of(volume).services:
        for own in (use for use in named_uses(service) if use.storage == volume):
            # Another twin may be a mere replica, which a primary that starts empty would wipe.
            peers = (service, *twins_at(state, service, own.mount, only_members=True))
            uses = (use for peer in peers for use in named_uses(peer))
            copies = (use.storage for use in uses if use.mount.target == own.mount.target)
            nodes = (home_node(state, copy.name) for copy in copies)
            if any(node is not None and node.id != home.id for node in nodes):
                yield own


def adoption_advice(service: Service) -> str:
    """Return how the engine's own anonymous volumes of a service get backups."""
    return (
        "backups reach it once its task was replaced, which keeps the data: run"
        f" `stack service update --force {service.spec.name}`"
    )


def _where_to_add(state: ClusterState, group: StorageGroup, volume: Storage) -> str:
    """Return where in the compose file a named volume or a project's path gets backups."""
    key = backup_key(state)
    service, use = _main_use(state, group, volume)
    prefix = f"{stack_of(service.spec.labels)}_"
    or_scratch = "or `scratch: true` in its place if the data may be lost"
    if path := _project_path([service], volume.name):
        name = service.spec.name.removeprefix(prefix)
        shown = shown_path(path)
        mount = f"{{type: bind, source: {shown}, target: {use.mount.target}, {key}}}"
        return f"add `{key}` to its mount in services.{name}.volumes, as `{mount}`, {or_scratch}"
    if any(_uses_with_peers(state, volume)):
        return (
            f"add `{key}` to the volume in the compose file, or `x-stack: {{backups: 0, offsite:"
            " false}` if the replicas copy their data to each other"
        )
    is_named_by_key = use.mount.source.startswith(prefix) and not use.is_of_slot
    where = f"volumes.{volume.name.removeprefix(prefix)}" if is_named_by_key else "the volume"
    return f"add `{key}` to {where} in the compose file, {or_scratch}"


def _main_use(state: ClusterState, group: StorageGroup, volume: Storage) -> tuple[Service, Use]:
    """Return the mount of a volume that should get its policy, with the service that has it."""
    storages = storage_map(state)
    candidates: list[tuple[Service, Use]] = []
    for service in group.services:
        for slot in storages.slots_of(service):
            candidates += (
                (service, use) for use in uses_of(service, slot) if use.storage == volume
            )
    return min(candidates, key=lambda candidate: _drawbacks(candidate[1]))


def _drawbacks(use: Use) -> int:
    """Count in how many ways a mount is not a service's own, writable mount of a whole volume."""
    options = use.mount.volume_options
    is_partial = bool(options and options.subpath)
    return [use.is_of_step, not use.is_written, is_partial].count(True)


def _project_path(services: Sequence[Service], volume: str) -> str:
    """Return the path of a project with which the services fill a volume; "" if there is none."""
    for service in services:
        for fill in extensions_of(service.spec.task_template).container.volume_fills:
            if fill.volume == volume:
                return fill.path
    return ""


def _record_of(state: ClusterState, path: Storage) -> PathRecord | None:
    """Return the record of the project's path that has become this bind mount, if one has."""
    records = state.cluster.project_paths.get(path.stack, ()) if state.cluster else ()
    for record in records:
        if record.kind == "bind" and normal_path(record.directory) == path.name:
            return record
    return None


def _is_of_project(state: ClusterState, group: StorageGroup, path: Storage) -> bool:
    """Whether a relative path has become a bind mount without the compose file asking for that."""
    if (record := _record_of(state, path)) is not None:
        return not record.is_declared
    return any(path.name in held_paths_in(service.spec.labels) for service in group.services)


def _with_paths_joined(found: Sequence[Obstacle]) -> Iterator[Obstacle]:
    """Yield one obstacle for all bind mounts of a project on a node, as they have one remedy."""
    joined: defaultdict[tuple[str, NodeId], list[Obstacle]] = defaultdict(list)
    for obstacle in found:
        if obstacle.kind == "project path":
            joined[obstacle.owner, obstacle.node.id].append(obstacle)
        else:
            yield obstacle
    for paths in joined.values():
        names = name_some(sorted(path.name for path in paths), _MOST_NAMED)
        reason = f"bind mounts without backups keep its services there ({names})"
        yield paths[0]._replace(name=names, reason=reason)


# -- placement -------------------------------------------------------------------------------


def _constraint_obstacles(state: ClusterState, services: Sequence[Service]) -> Iterator[Obstacle]:
    """Yield the services whose own constraints only one node meets, by owner and node."""
    pinned: defaultdict[tuple[str, NodeId], list[str]] = defaultdict(list)
    nodes: dict[NodeId, Node] = {}
    for service in services:
        if service.spec.is_global:
            continue
        if node := _only_node(state, [service]):
            nodes[node.id] = node
            pinned[owner_name(service), node.id].append(service.spec.name)
    for (owner, node_id), names in pinned.items():
        yield _pinned(owner, nodes[node_id], names)


def _placement_obstacles(state: ClusterState, group: StorageGroup) -> Iterator[Obstacle]:
    """Yield why the services of a group could not run together on another node."""
    node = _only_node(state, group.services)
    if node is None:
        yield from _keeper_obstacles(state, group)
        return
    if any(_only_node(state, [service]) for service in group.services):
        return  # `_constraint_obstacles` reports that service
    for owner in _owners_of(group):
        names = [service.spec.name for service in group.services if owner_name(service) == owner]
        yield _pinned(owner, node, names)


def _keeper_obstacles(state: ClusterState, group: StorageGroup) -> Iterator[Obstacle]:
    """Yield an obstacle if a group has backups, but its services can start on no node with one."""
    with_policy = next(filter(None, (group_of(state, name) for name in group.volumes)), None)
    if with_policy is None:
        return
    backed_up = with_data(state, with_policy)
    names = backed_up.names
    if not names:
        return
    home = state.node(homes_of(state)[names[0]].node_id)
    keepers = [backups.node for backups in good_sets(state, backed_up)]
    reasons = [why_not_on(state, keeper, names) for keeper in keepers]
    if home is None or not keepers or not all(reasons):
        return
    shown = shown_name(state, Storage("volume", names[0]))
    there = keepers[0].shown_name
    reason = f"the backup of {shown} is on {there}, where its services cannot start: {reasons[0]}"
    remedy = f"change that on {there}, or keep backups on more nodes with x-stack.backups"
    for owner in _owners_of(group):
        yield Obstacle(owner, home, "keeper", shown, reason, remedy)


def _only_node(state: ClusterState, services: Sequence[Service]) -> Node | None:
    """Return the node that meets the constraints of all these services, if no other one does.

    The result is None in a cluster of one node, and for services without constraints.
    """
    specs = [service.spec.task_template for service in services]
    has_constraints = any(spec.placement and spec.placement.constraints for spec in specs)
    if len(state.nodes) == 1 or not has_constraints:
        return None
    fitting = [node for node in state.nodes if all(suits(spec, node) for spec in specs)]
    return fitting[0] if len(fitting) == 1 else None


def _pinned(owner: str, node: Node, services: Sequence[str]) -> Obstacle:
    names = name_some(sorted(services), _MOST_NAMED)
    reason = f"no other node meets the constraints of {names}"
    remedy = "let a second node meet deploy.placement.constraints, or remove them"
    return Obstacle(owner, node, "constraints", names, reason, remedy)
