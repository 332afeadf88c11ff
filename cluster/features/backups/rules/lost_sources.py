"""Sorts the lost volumes of some services by the way in which they can come back.

`offers` words the result, and `lost_restores` plans the restore. Both ask `source_of`, so the
command that users are shown takes the backups that its text names.

A volume's *home* is the node with its data. The volume is *lost* if that node is down or removed,
or lacks it. *Members* are services or replicas that replicate each other (`locality.twins`).
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from cluster.features.backups.rules import groups
from cluster.features.backups.rules.lost_volumes import (
    CommonMoments,
    lost_with,
    newest_sets,
    obstacle_on_keeper,
)
from cluster.features.backups.rules.obstacles import Stranded, stranded
from cluster.locality.exchanges import unfinished_volumes
from cluster.locality.homes import home_node, homes_of, node_with_data
from cluster.locality.renewal import is_dispensable, is_renewable
from cluster.locality.restored import doubt_about
from cluster.locality.storage import Storage, StorageGroup, Use, storage_map, uses_of
from cluster.locality.twins import twins_at
from cluster.locality.vanished import may_begin_empty
from cluster.model.services.service import Service
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState


class Source(NamedTuple):
    """The newest backups that can replace some lost volumes of one group.

    Attributes:
        on_nodes: the same backups on each node that has them; empty if they are off-site.
        newer: backups on another node that are passed over, as they cannot be restored now.
    """

    names: tuple[str, ...]
    taken_at: Timestamp
    on_nodes: Sequence[groups.BackupSet] = ()
    newer: groups.BackupSet | None = None


class Losses(NamedTuple):
    """The lost storage of some services.

    Attributes:
        sources: these replace only lost volumes.
        beside_live: sources that would also take back a volume that is not lost.
        of_members: volumes that must not go back, as other members have gone on.
        missing: the rest, for which services wait even after a restore.
    """

    sources: list[Source]
    beside_live: list[Source]
    of_members: list[str]
    missing: list[Storage]


def losses_of(
    state: ClusterState, services: Sequence[Service], without: Collection[str] = ()
) -> Losses:
    """Sort the lost storage of some services, except the groups of the volumes `without`."""
    storages = storage_map(state)
    needed = {storage for service in services for storage in storages.needs_of(service)}
    volumes = sorted(storage for storage in needed if storage.kind == "volume")
    seen = set(without)
    losses = Losses([], [], [], [])
    known: CommonMoments = {}
    for volume in volumes:
        if volume.name in seen or not is_awaited(state, volume.name):
            continue
        group = storages.group_of(volume)
        if seen.isdisjoint(group.volumes):
            _add_group(state, group, losses, known)
        seen.update(group.volumes)
    # A group may have services of another stack, whose storage a deploy token must not learn of.
    return losses._replace(missing=[storage for storage in losses.missing if storage in needed])


def is_awaited(state: ClusterState, name: str) -> bool:
    """Whether a volume is lost, nothing replaces it yet, and its tasks do not go on without it."""
    home = homes_of(state).get(name)
    if home is None or home.is_awaited or home.hold is not None:
        return False
    node = state.node(home.node_id)
    if node is not None and node.status.state != "down":
        is_reported = node.status.state == "ready" and node.volumes is not None
        if not is_reported or node.has_volume(name) or may_begin_empty(state, name, home):
            return False
    if doubt_about(state, name) or name in unfinished_volumes(state):
        return False
    return not (is_renewable(state, name) or is_dispensable(state, name))


def must_not_go_back(state: ClusterState, name: str) -> bool:
    """Whether a volume is lost, and other members that replicate its group still have theirs."""
    if not is_awaited(state, name):
        return False
    group = storage_map(state).group_of(Storage("volume", name))
    return _has_live_member(state, group, [one for one in group.volumes if is_awaited(state, one)])


def source_of(
    state: ClusterState, name: str, known: CommonMoments, *, allows_damage: bool = False
) -> Source | None:
    """Return the newest backups of a lost volume's group that can be restored now, if any."""

    def usable(sets: Iterable[groups.BackupSet]) -> list[groups.BackupSet]:
        obstacle = partial(obstacle_on_keeper, state, allows_damage=allows_damage)
        return [kept for kept in sets if not obstacle(kept)]

    if newest := usable(newest_sets(state, name, known)):
        return Source(newest[0].names, newest[0].taken_at, newest)
    names = lost_with(state, name)
    sets = groups.restorable_sets(state, names)
    found = [Source(kept.names, kept.taken_at, [kept]) for kept in usable(sets)]
    if saved := _offsite_moments(state, names):
        found.append(Source(tuple(saved), min(saved.values())))
    if not found:
        return None
    source = max(found, key=lambda source: source.taken_at)
    home = home_node(state, name)
    newer = (kept for kept in sets if kept.taken_at > source.taken_at and kept.node != home)
    return source._replace(newer=next(newer, None))


def _add_group(
    state: ClusterState, group: StorageGroup, losses: Losses, known: CommonMoments
) -> None:
    lost = [name for name in group.volumes if is_awaited(state, name)]
    if _has_live_member(state, group, lost):
        losses.of_members.extend(lost)
        return
    restored: list[str] = []
    dumps: list[str] = []
    for name in lost:
        source = None if name in restored else source_of(state, name, known)
        if source is None or name not in source.names:
            continue
        restored += source.names
        dumps += source.on_nodes[0].dumps if source.on_nodes else ()
        if any(node_with_data(state, volume) for volume in source.names):
            losses.beside_live.append(source)
        else:
            losses.sources.append(source)
    for left in stranded(state, group, restored, dumps):
        if left.storage.name in lost or (left.storage.kind == "path" and _is_away(state, left)):
            losses.missing.append(left.storage)


def _has_live_member(state: ClusterState, group: StorageGroup, lost: Collection[str]) -> bool:
    """Whether a member that replicates one of the `lost` volumes still has its own data.

    If all members are lost, none remembers anything newer, so they may go back together.
    """
    for service in group.services:
        for own in _volume_uses(state, service):
            if own.storage.name not in lost:
                continue
            members = twins_at(state, service, own.mount, only_members=True)
            uses = (use for member in members for use in _volume_uses(state, member))
            copies = (use.storage.name for use in uses if use.mount.target == own.mount.target)
            if any(name in homes_of(state) and not is_awaited(state, name) for name in copies):
                return True
    return False


def _volume_uses(state: ClusterState, service: Service) -> Iterator[Use]:
    for slot in storage_map(state).slots_of(service):
        yield from (use for use in uses_of(service, slot) if use.storage.kind == "volume")


def _is_away(state: ClusterState, left: Stranded) -> bool:
    nodes = map(state.node, left.nodes)
    return all(node is None or node.status.state == "down" for node in nodes)


def _offsite_moments(state: ClusterState, names: Sequence[str]) -> dict[str, Timestamp]:
    """Return the moment of the last snapshot, for those of some volumes that have one."""
    setting = state.cluster.offsite if state.cluster is not None else None
    saved = setting.saved if setting is not None else {}
    return {name: saved[name].at for name in names if name in saved and saved[name].at}
