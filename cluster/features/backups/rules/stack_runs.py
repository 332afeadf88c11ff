"""Decides which groups share a backup run, and finds the backups of one run again.

A *group* is the volumes that tasks need on one node (`groups`). Its *peers* are the groups of its
stack that have the same interval. One run gives them all the same moment. A group that fails does
not hold its peers back, so a moment may lack some of them.
"""

from collections.abc import Sequence, Set

from cluster.features.backups.rules.groups import (
    BackupGroup,
    BackupSet,
    backups_of,
    essential_volumes,
    group_of,
    groups_of,
    is_current,
    last_backup_at,
    with_anonymous,
    with_room,
)
from cluster.features.backups.rules.health import max_age_ns, with_data
from cluster.locality.homes import homes_of
from cluster.locality.service_needs import ALL_KINDS, needed_services
from cluster.locality.storage import Storage, storage_map
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeHome
from cluster.store.state import ClusterState


def are_peers(group: BackupGroup, other: BackupGroup) -> bool:
    """Whether two groups are backed up in one run; a group is its own peer."""
    is_alike = (group.stack, group.every_ns) == (other.stack, other.every_ns)
    return is_alike if group.stack else group.names[0] in other.members


def peers_of(state: ClusterState, group: BackupGroup) -> list[BackupGroup]:
    """Return the other peers of a group that have data, and ask for backups on nodes."""
    related = (one for one in groups_of(state) if one.backups and are_peers(group, one))
    others = (with_data(state, one) for one in related if group.names[0] not in one.members)
    return [one for one in others if one.names and one.backups]


def dependencies_first(state: ClusterState, groups: Sequence[BackupGroup]) -> list[BackupGroup]:
    """Order groups so that a database comes before the application that uses it.

    An application writes a file, and then the row that names it. In this order, the backups have
    the file of each of their rows.
    """
    if len(groups) == 1:
        return list(groups)
    counts: dict[str, int] = {}  # a service needs more services than each of those does

    def rank(group: BackupGroup) -> int:
        services = storage_map(state).group_of(Storage("volume", group.names[0])).services
        for service in services:
            if service.id not in counts:
                counts[service.id] = len(needed_services(state, service, ALL_KINDS))
        return min((counts[service.id] for service in services), default=0)

    return sorted(groups, key=rank)


def sets_at(state: ClusterState, names: Sequence[str], moment: Timestamp) -> list[BackupSet]:
    """Return the backups that show a group's volumes at a moment, a set for each node.

    As in `groups.restorable_sets`, a set may lack volumes that are not essential, those that
    lack room, and those whose backups had not begun by then.
    """
    begun = [name for name in names if _had_backups(state, name, moment)]
    if not begun:
        return []
    essential = with_room(state, essential_volumes(state, begun) or begun)
    found = []
    for node in state.nodes.find("copy", essential[0]):
        sent = (one for one in node.backups if one.volume in names and one.generation)
        shown = {backup.volume: backup for backup in sent if backup.shows(moment)}
        if shown.keys() >= set(essential):
            backups = tuple(shown[name] for name in sorted(shown))
            found.append(with_anonymous(state, BackupSet(node, moment, backups)))
    most = max((len(kept.backups) for kept in found), default=0)
    return sorted((one for one in found if len(one.backups) == most), key=lambda one: one.node.id)


def moments_of(state: ClusterState, name: str, *, former: bool = False) -> set[Timestamp]:
    """Return the moments of a volume's backups; those of replaced data only with `former`."""
    home = homes_of(state).get(name)
    own = backups_of(state, name)
    return {backup.taken_at for backup in own if former or is_current(backup, home)}


def common_moment(state: ClusterState, peers: Sequence[BackupGroup]) -> Timestamp | None:
    """Return the newest recent moment at which all peers have a backup on a node that is ready.

    What is recent is judged by the newest backup of the first peer. A peer without a recent backup
    does not count, since the others would lose too much by going back to it.
    """
    moments = [
        set[Timestamp]().union(*(moments_of(state, name) for name in group.names))
        for group in peers
    ]
    oldest = max(moments[0], default=0) - max_age_ns(peers[0])
    newest = {group.names: max(own) for group, own in zip(peers, moments, strict=True) if own}
    recent = {names: at for names, at in newest.items() if at >= oldest}
    latest = min(recent.values(), default=0)
    for moment in sorted(set[Timestamp]().union(*moments), reverse=True):
        if oldest <= moment <= latest and all(_is_kept(state, one, moment) for one in recent):
            return moment
    return None


def last_whole_run(
    state: ClusterState, group: BackupGroup, backed_up: Set[tuple[str, ...]]
) -> Timestamp | None:
    """Return the moment that a group must keep, if a run has not `backed_up` all of its peers."""
    peers = peers_of(state, group)
    absent = (peer for peer in peers if peer.names not in backed_up)
    if not any(moments_of(state, peer.names[0]) for peer in absent):
        return None
    return common_moment(state, [group, *peers])


def were_together(state: ClusterState, name: str) -> list[BackupGroup]:
    """Return the peers that were on the node of a lost volume; some may be restored already."""
    homes = homes_of(state)
    group = group_of(state, name)
    if group is None or name not in homes:
        return []
    lost = homes[name]
    newest_at = last_backup_at(state, name)

    def was_there(home: VolumeHome) -> bool:
        has_come_from_there = home.origin is not None and home.origin.source == lost.node_name
        # The node has been back since such a restore, so its moment must not hold this one back.
        is_of_earlier_loss = 0 < home.generation <= newest_at
        return home.node_id == lost.node_id or (has_come_from_there and not is_of_earlier_loss)

    return [peer for peer in peers_of(state, group) if was_there(homes[peer.names[0]])]


def _had_backups(state: ClusterState, name: str, moment: Timestamp) -> bool:
    return any(backup.generation <= moment for backup in backups_of(state, name))


def _is_kept(state: ClusterState, names: Sequence[str], moment: Timestamp) -> bool:
    homes = homes_of(state)
    return any(
        kept.node.status.state == "ready"
        and all(is_current(one, homes[one.volume]) for one in kept.backups if one.volume in homes)
        for kept in sets_at(state, names, moment)
    )
