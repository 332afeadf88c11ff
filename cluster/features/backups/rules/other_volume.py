"""Plans the restore of a backup into another volume, such as production's data into staging.

The *source* is the volume that was backed up, and the *target* the volume that gets its data. The
anonymous volumes below the source's mount hold a part of that data, so they go along.
`leader.restores` carries the plan out.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from typing import NamedTuple

from cluster.errors import FailedPrecondition, InvalidArgument, NotFound, Unavailable
from cluster.features.backups.rules import groups
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.lost_volumes import lost_with
from cluster.features.backups.rules.restore_plan import (
    DAMAGE_HINT,
    AtDestination,
    DataSource,
    OnNode,
    RestorePart,
    RestorePlan,
)
from cluster.features.volumes.rules import companions, why_not_on
from cluster.locality.homes import check_free, homes_of
from cluster.locality.places import VolumePlaces
from cluster.locality.renewal import is_renewable
from cluster.locality.restored import check_certain
from cluster.locality.storage import Storage, storage_map, uses_of
from cluster.model.ids import VOLUME_NAME
from cluster.model.nodes.node import Node
from cluster.model.services.container import Mount
from cluster.model.services.cron import time_text
from cluster.model.services.service import Service
from cluster.model.spec_struct import Labels
from cluster.model.tasks.volume_mounts import has_own_data
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import SNAPSHOT_ID_CHARACTERS, OffsiteSnapshot
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import ID_CHARACTERS, without_policy


class Source(NamedTuple):
    """The backups of one moment that a volume and the rest of its group have, in one place."""

    volume: str
    taken_at: Timestamp
    ids: Mapping[str, str]  # of each volume's backup or snapshot, as users see it
    dumps: Collection[str]
    keeper: Node | None  # None if they are off-site
    data: Mapping[str, DataSource]  # by volume


class VolumePair(NamedTuple):
    """One volume that gets the data of another."""

    source: str
    target: str
    labels: Labels  # with which the target is created if it does not exist
    dump_reader: str = ""  # the service that reads a dump, if it does not exist yet


class _Mounting(NamedTuple):
    service: Service
    mount: Mount
    is_binding: bool


def choose_backups(
    state: ClusterState,
    name: str,
    backup_id: str,
    keeper: Node | None,
    *,
    allows_damage: bool = False,
) -> groups.BackupSet:
    """Return the backup with an ID, or else the newest that can be read, with those of its moment.

    With `keeper`, only the backups on that node count.

    Raises:
        NotFound: there is none.
        FailedPrecondition: it is damaged, or its node is not ready.
    """
    names = lost_with(state, name)
    if backup_id:
        found = groups.sets_with_id(state, names, name, backup_id, keeper)
    else:
        current = groups.restorable_sets(state, names)
        found = [kept for kept in current if name in kept.names]
        found = [kept for kept in found if keeper is None or kept.node.id == keeper.id]
    if not found:
        where = f" on {keeper.shown_name}" if keeper is not None else ""
        raise NotFound(
            f"volume {name} has no backup of its current data{where}",
            f"run `stack backup run {name}`, or choose one of `stack backup ls` with --id",
        )
    for kept in sorted(found, key=lambda kept: (-kept.taken_at, kept.is_damaged)):
        if kept.node.status.state == "ready" and (allows_damage or not kept.is_damaged):
            return kept
    node = found[0].node
    reason = f"which is {node.status.state}"
    hint = f"choose another one of `stack backup ls {name}` with --id"
    if found[0].is_damaged and not allows_damage:
        reason = "and is damaged"
        hint += f"; {DAMAGE_HINT}"
    raise FailedPrecondition(
        f"the backup of volume {name} is on {node.shown_name}, {reason}",
        hint,
    )


def source_on_node(name: str, chosen: groups.BackupSet) -> Source:
    """Describe the backups of a set that has the volume `name`."""
    ids = {backup.volume: backup.id[:ID_CHARACTERS] for backup in chosen.backups}
    data = {backup.volume: OnNode(chosen.node, backup) for backup in chosen.backups}
    return Source(name, chosen.taken_at, ids, chosen.dumps, chosen.node, data)


def source_at_destination(name: str, chosen: Mapping[str, OffsiteSnapshot]) -> Source:
    """Describe the off-site snapshots of one moment, among them that of the volume `name`."""
    ids = {volume: snapshot.id[:SNAPSHOT_ID_CHARACTERS] for volume, snapshot in chosen.items()}
    dumps = [volume for volume, snapshot in chosen.items() if snapshot.is_dump]
    data = {volume: AtDestination(volume, snapshot) for volume, snapshot in chosen.items()}
    return Source(name, chosen[name].at, ids, dumps, None, data)


def plan_pairs(source: Source, pairs: Iterable[VolumePair], node: Node) -> RestorePlan:
    """Plan to give the target of each pair the backup of its source, on one node."""
    parts = [
        RestorePart(
            pair.target,
            node,
            pair.labels,
            source.data[pair.source],
            source.taken_at,
            dump_reader=pair.dump_reader or None,
        )
        for pair in pairs
    ]
    return RestorePlan(parts)


def plan_restore(
    state: ClusterState, source: Source, target: str, node: Node | None
) -> RestorePlan:
    """Plan to give `target` the data of a backup; `node` is a user's choice of its place.

    Raises:
        ClusterError: the target cannot take the data, or that would stop the source's services.
    """
    _check_apart(state, source.volume, target)
    mountings = list(_mountings(state, target))
    for mounting in mountings:
        _check_mounting(target, mounting)
    if source.volume in source.dumps and mountings:
        _check_reads_dump(state, source.volume, target)
    named = VolumePair(source.volume, target, _labels(mountings))
    pairs = (named, *_parts_below(state, source, target))
    plan = plan_pairs(source, pairs, _node(state, source, target, node))
    for name in plan.targets:
        check_free(state, name)
        check_certain(state, name)
    return plan._replace(notes=_notes(state, source, plan, {pair.source for pair in pairs}))


def has_data(state: ClusterState, plan: RestorePlan) -> bool:
    """Whether the restore replaces a volume that exists."""
    places = VolumePlaces(state, Timestamp(0))
    return any(places.reported_on(name) or name in homes_of(state) for name in plan.targets)


def _notes(state: ClusterState, source: Source, plan: RestorePlan, copied: Set[str]) -> list[str]:
    """Return what a user must know before the restore, a sentence each."""
    target = plan.parts[0].volume
    there = plan.parts[0].node.shown_name
    data = f"the data that {source.volume} had at {time_text(source.taken_at)}"
    sentences = [f"Volume {target} is created on {there}, with {data}."]
    services = sorted({mounting.service.spec.name for mounting in _mountings(state, target)})
    if has_data(state, plan):
        sentences = [f"Volume {', '.join(plan.targets)} on {there} gets {data}."]
        if services:
            sentences.append(f"The services that use it stop for a moment: {', '.join(services)}.")
    if not services:
        sentences.append(f"No service uses volume {target} yet.")
        if source.volume in source.dumps:
            sentences.append("The backup is a dump: the service needs dump and restore in x-stack.")
    for name in _needed_with(state, source.volume, source.dumps):
        if name in copied:
            continue
        sentence = f"Volume {name} belongs with {source.volume}, but is not restored."
        if name in source.ids:
            sentence += f" Its backup of the same moment has the ID {source.ids[name]}."
        sentences.append(sentence)
    return sentences


def _check_apart(state: ClusterState, source: str, target: str) -> None:
    """Check that the target is a volume which the services of the source do not need."""
    if not VOLUME_NAME.fullmatch(target):
        raise InvalidArgument(
            f"--to-volume {target!r} is not the name of a volume: see `stack volume ls`"
        )
    if target == source:
        raise InvalidArgument(
            f"--to-volume names volume {source} itself: leave it out to restore that"
        )
    users = {mounting.service.spec.name for mounting in _mountings(state, source)}
    for mounting in _mountings(state, target):
        if mounting.service.spec.name in users:
            raise FailedPrecondition(
                f"service {mounting.service.spec.name} uses both {source} and {target}, and would"
                " be stopped: name another volume with --to-volume"
            )


def _mountings(state: ClusterState, name: str) -> Iterator[_Mounting]:
    """Yield each mount of a volume."""
    storages = storage_map(state)
    for service in state.services:
        uses = (use for slot in storages.slots_of(service) for use in uses_of(service, slot))
        own = [use for use in uses if use.storage.kind != "path" and use.storage.name == name]
        yield from (_Mounting(service, use.mount, use.is_binding) for use in own)


def _check_mounting(target: str, mounting: _Mounting) -> None:
    service = mounting.service.spec.name
    if not has_own_data(mounting.mount):
        raise FailedPrecondition(
            f"service {service} mounts volume {target} as scratch space or with a driver: name an"
            " ordinary volume with --to-volume"
        )
    if not mounting.is_binding:
        raise FailedPrecondition(
            f"service {service} has a volume {target} on each of its nodes, and a restore fills"
            " only one: name another volume with --to-volume"
        )


def _check_reads_dump(state: ClusterState, source: str, target: str) -> None:
    desired = groups.desired_backups(state).get(target)
    if desired is None or not desired.policy.restore:
        raise FailedPrecondition(
            f"the backup of volume {source} is a dump, and no service has a command that reads it:"
            f" deploy volume {target} with backups, dump and restore in x-stack first"
        )


def _labels(mountings: list[_Mounting]) -> Labels:
    """Return the labels with which a task would create the target; never those of the source."""
    options = mountings[0].mount.volume_options if mountings else None
    return without_policy(options.labels) if options is not None else {}


def _parts_below(state: ClusterState, source: Source, target: str) -> Iterator[VolumePair]:
    """Pair the anonymous volumes below the two mounts by their paths in the containers."""
    of_target = {
        volume.target: volume
        for volume in anonymous_with(state, target).values()
        if volume.above == target
    }
    for name, volume in anonymous_with(state, source.volume).items():
        if volume.above != source.volume or name not in source.ids:
            continue
        if volume.target not in of_target:
            raise FailedPrecondition(
                f"a part of the data is in the anonymous volume at {volume.target}, and volume"
                f" {target} has none below its mount: let its service start once with the same"
                " image and mounts"
            )
        yield VolumePair(name, of_target[volume.target].name, of_target[volume.target].labels)


def _node(state: ClusterState, source: Source, target: str, named: Node | None) -> Node:
    """Return the node that has the target, unless that is lost, and else where it is created."""
    holder_ids = VolumePlaces(state, Timestamp(0)).nodes_with_data(target)
    holders = [node for node in state.nodes if node.id in holder_ids]
    alive = [node for node in holders if node.status.state != "down"]
    places = ", ".join(sorted(node.shown_name for node in holders))
    if named is None and len(holders) > 1:
        raise FailedPrecondition(f"volume {target} is on {places}: choose one with --node")
    if named is not None and alive and named not in alive:
        raise FailedPrecondition(
            f"volume {target} is on {places}: leave out --node, or move the volume first"
        )
    node = named or next(iter(holders), None) or _new_place(state, source, target)
    if node.status.state != "ready":
        raise Unavailable(
            f"node {node.shown_name} is {node.status.state}: wait for it, or name another with"
            " --node once it is down"
        )
    return node


def _new_place(state: ClusterState, source: Source, target: str) -> Node:
    """Return a node for a new volume: with its services' other data, or else with the backup."""
    homes = homes_of(state)
    with_companions = {homes[name].node_id for name in companions(state, target) if name in homes}
    ready = [node for node in state.nodes if node.status.state == "ready"]
    fitting = [node for node in ready if not why_not_on(state, node, [target])]
    if not fitting:
        raise FailedPrecondition(
            f"no node can run the services of volume {target}: name one with --node"
        )

    def rank(node: Node) -> tuple[bool, bool, int, str]:
        is_keeper = source.keeper is not None and source.keeper.id == node.id
        return node.id not in with_companions, not is_keeper, len(node.volumes or ()), node.id

    return min(fitting, key=rank)


def _needed_with(state: ClusterState, name: str, dumps: Collection[str]) -> list[str]:
    """Return the volumes with data that a volume's services need, apart from those in dumps."""
    in_dumps = groups.below_dumps(state, dumps)
    volumes = storage_map(state).group_of(Storage("volume", name)).volumes
    return [
        volume for volume in volumes if volume not in in_dumps and not is_renewable(state, volume)
    ]
