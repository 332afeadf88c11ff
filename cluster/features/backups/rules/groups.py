"""Finds the volumes that get backups, and the backups that nodes have reported.

`leader.runs` makes the backups. Each belongs to a generation of its volume's data, which the
volume's home names. Loading, recovering or emptying a volume ends a generation, and moving it does
not. Backups of former generations are never replaced, and `retention` chooses among the others.

A volume's *home* is the record of the node that has its data. Its *policy* is the backup settings
of its mount, or else the `default_policy`. A *renewable* volume is one that any node can make anew
without loss.
"""

import functools
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.errors import NotFound
from cluster.features.backups.rules.anonymous import (
    AnonymousVolume,
    anonymous_with,
    unadopted_volumes,
)
from cluster.features.backups.rules.default_policy import (
    Undecided,
    default_policies,
    undecided_in,
    with_data_to_keep,
)
from cluster.features.backups.rules.pins import pins_of_backup
from cluster.locality.homes import homes_of, node_with_data
from cluster.locality.renewal import is_renewable
from cluster.locality.storage import Storage, StorageMap, may_have_storage, storage_map, uses_of
from cluster.model.ids import VOLUME_NAME, NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.mount_policy import policy_of
from cluster.model.volumes.volume import VolumeBackup, VolumeHome
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, SLOT_LABEL, is_anonymous
from stack.engine_api.backup_policy import BackupPolicy

MOST_BACKUPS: Final = 5000
MOST_OF_VOLUME: Final = 100
"""A node may report so many backups in all, and of one volume. Managers store them, and compare
those of a volume with each other."""


class DesiredBackup(NamedTuple):
    """The policy of a volume, and the service whose mount has it."""

    policy: BackupPolicy
    service: Service
    is_default: bool = False  # no file has asked for it


class BackupGroup(NamedTuple):
    """Volumes with a policy that tasks need together; they are backed up at one moment."""

    members: Mapping[str, DesiredBackup]  # by name, sorted

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the volumes."""
        return tuple(self.members)

    @property
    def is_default(self) -> bool:
        """Whether all its volumes have the default policy."""
        return all(desired.is_default for desired in self.members.values())

    @property
    def dumps(self) -> tuple[str, ...]:
        """The volumes that are backed up as dumps."""
        return tuple(name for name, desired in self.members.items() if desired.policy.dump)

    @property
    def backups(self) -> int:
        """The number of other nodes that keep backups."""
        return max(desired.policy.backups for desired in self.members.values())

    @property
    def every_ns(self) -> int:
        """The time from one backup to the next."""
        return min(desired.policy.every_s for desired in self.members.values()) * SECOND_NS

    @property
    def keep_days(self) -> int:
        """The number of earlier days of which a backup is kept."""
        return max(desired.policy.keep_days for desired in self.members.values())

    def only(self, names: Collection[str]) -> BackupGroup:
        """Return the part of the group that has these volumes."""
        return BackupGroup({name: one for name, one in self.members.items() if name in names})

    @property
    def stack(self) -> str:
        """The stack of the first volume's service; "" if it has none."""
        return stack_of(self.members[self.names[0]].service.spec.labels)


class BackupSet(NamedTuple):
    """Backups of some volumes on one node, which show them all at the moment `taken_at`."""

    node: Node
    taken_at: Timestamp
    backups: tuple[VolumeBackup, ...]

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the volumes."""
        return tuple(backup.volume for backup in self.backups)

    @property
    def dumps(self) -> tuple[str, ...]:
        """The volumes whose backups are dumps."""
        return tuple(backup.volume for backup in self.backups if backup.is_dump)

    @property
    def is_damaged(self) -> bool:
        """Whether damage was found in one of the backups."""
        return any(backup.is_damaged for backup in self.backups)


def desired_backups(state: ClusterState) -> dict[str, DesiredBackup]:
    """Return the volumes with a policy by name.

    If several services give a volume a policy, the first by name counts. A job counts only if there
    is no other service, because dumps need a task that runs, and restore tests need one that serves
    the data.
    """
    return {name: desired for group in groups_of(state) for name, desired in group.members.items()}


def groups_of(state: ClusterState) -> Sequence[BackupGroup]:
    """Return all volumes with a policy, each in one group."""
    return _groups(state).all


def group_of(state: ClusterState, name: str) -> BackupGroup | None:
    """Return the group of a volume; None if it has no policy."""
    return _groups(state).by_volume.get(name)


def unrecorded_volumes(state: ClusterState) -> dict[str, Service]:
    """Return the volumes that lack the default only until their stack's next deployment."""
    storage = storage_map(state)
    undecided = _policies(state.services, storage, unadopted_volumes(state.nodes)).undecided
    kept = with_data_to_keep(state, storage, undecided)
    return {name: volume.service for name, volume in kept.items() if not volume.is_recorded}


def has_default_policy(state: ClusterState, name: str) -> bool:
    """Whether a volume gets backups now, although no file asks for them."""
    group = group_of(state, name)
    return group is not None and group.members[name].is_default


def lacks_room(state: ClusterState, name: str) -> bool:
    """Whether runs leave a volume with the default policy out, as its copies do not fit."""
    home = homes_of(state).get(name)
    return home is not None and home.lacks_room and has_default_policy(state, name)


def with_room(state: ClusterState, names: Sequence[str]) -> Sequence[str]:
    """Return the volumes of a group's whole run: none that `lacks_room`, unless all do."""
    return [name for name in names if not lacks_room(state, name)] or names


def is_unmade(state: ClusterState, name: str) -> bool:
    """Whether a volume has never had data, as far as the cluster knows."""
    home = homes_of(state).get(name)
    if home is None:
        return True
    node = state.node(home.node_id)
    return home.may_create and not (node is not None and node.has_volume(name))


def by_run(groups: Iterable[BackupGroup]) -> list[list[BackupGroup]]:
    """Divide groups into those that share a backup run: of one stack, with the same interval."""
    runs: dict[object, list[BackupGroup]] = {}
    for group in groups:
        runs.setdefault((group.stack or group.names, group.every_ns), []).append(group)
    return list(runs.values())


def volumes_in(groups: Iterable[BackupGroup]) -> tuple[str, ...]:
    """Return the names of all volumes of some groups."""
    return tuple(name for group in groups for name in group.names)


class _Groups(NamedTuple):
    all: Sequence[BackupGroup]
    by_volume: Mapping[str, BackupGroup]


class _Policies(NamedTuple):
    """What the specs say about the backups of volumes, by name."""

    own: Mapping[str, DesiredBackup]
    undecided: Mapping[str, Undecided]


@functools.lru_cache(maxsize=1)  # the leader's loops ask each second
def _policies(
    services: Table[Service], storage: StorageMap, unadopted: frozenset[str]
) -> _Policies:
    """Read the policies of the mounts.

    The `unadopted` volumes are left out, as their data is still in the engine's own volumes.
    """
    own: dict[str, DesiredBackup] = {}
    mounting = sorted(
        filter(may_have_storage, services),
        key=lambda service: (service.ends_by_itself, service.spec.name),
    )
    for service in mounting:
        uses = (use for slot in storage.slots_of(service) for use in uses_of(service, slot))
        for use in uses:
            if use.is_of_step or use.storage.kind != "volume" or use.storage.name in unadopted:
                continue
            policy = policy_of(use.mount)
            if policy.is_wanted and use.is_binding:  # spread replicas have no one copy to back up
                own.setdefault(use.storage.name, DesiredBackup(policy, service))
    undecided = undecided_in(mounting, storage)
    return _Policies(own, {name: one for name, one in undecided.items() if name not in unadopted})


@functools.lru_cache(maxsize=1)
def _groups(state: ClusterState) -> _Groups:
    """Group the volumes with a policy as their tasks need them."""
    storage = storage_map(state)
    own, undecided = _policies(state.services, storage, unadopted_volumes(state.nodes))
    members = dict(own)
    policies = {name: desired.policy for name, desired in own.items()}
    for name, policy in default_policies(state, storage, undecided, policies):
        members[name] = DesiredBackup(policy, undecided[name].service, is_default=True)
    needed_together = {storage.group_of(Storage("volume", name)).volumes for name in members}
    groups = [
        BackupGroup({name: members[name] for name in names if name in members})
        for names in needed_together
    ]
    groups.sort(key=lambda group: group.names)
    return _Groups(groups, {name: group for group in groups for name in group.names})


def below_dumps(state: ClusterState, dumps: Collection[str]) -> dict[str, AnonymousVolume]:
    """Return the anonymous volumes that begin empty when these volumes are restored from dumps."""
    return {
        name: volume
        for dump in dumps
        for name, volume in anonymous_with(state, dump).items()
        if volume.above == dump and volume.service.spec.name == restoring_service(state, dump)
    }


def owner_of(state: ClusterState, name: str) -> str:
    """Return the owner whose share of the leader's queues the work on a volume uses, in words.

    Stacks that the same deploy tokens cover have one owner. So a token gains no share by making
    stacks, and cannot use the share of a stack which it may not deploy.
    """
    group = group_of(state, name)
    stack = group.stack if group else ""
    deploying = (token for token in state.tokens if not token.is_read_only)
    if tokens := sorted(token.name for token in deploying if token.covers(stack)):
        return f"deploy token {' and '.join(tokens)}"
    return f"stack {stack}" if stack else "work outside stacks"


def restoring_service(state: ClusterState, name: str) -> str:
    """Return the name of the service that reads a dump of a volume, "" if none has a policy."""
    desired = desired_backups(state).get(name)
    return desired.service.spec.name if desired else ""


def is_current(backup: VolumeBackup, home: VolumeHome | None) -> bool:
    """Whether a volume's present data descends from a backup, so a newer one may replace it."""
    return home is not None and home.descends_from(backup)


def current_backups(state: ClusterState, name: str) -> list[VolumeBackup]:
    """Return the backups on all nodes that a volume's data descends from, the newest last."""
    home = homes_of(state).get(name)
    current = (backup for backup in backups_of(state, name) if is_current(backup, home))
    return sorted(current, key=lambda backup: backup.taken_at)


def last_backup_at(state: ClusterState, name: str) -> Timestamp:
    """Return the moment of the newest of the `current_backups`, 0 if there are none."""
    return max((one.taken_at for one in current_backups(state, name)), default=Timestamp(0))


def backups_of(state: ClusterState, name: str) -> list[VolumeBackup]:
    """Return the backups of a volume on all nodes, stale ones too."""
    kept = (backup for node in state.nodes.find("copy", name) for backup in node.backups)
    return [backup for backup in kept if backup.volume == name]


def backup_sets(
    state: ClusterState, names: Sequence[str], *, former: bool = False
) -> list[BackupSet]:
    """Return the newest moment that each node has of all these volumes, the newest first.

    Nodes that are down are among them. Backups of former generations only count with `former`.
    A set may be without a volume that `lacks_room`.
    """
    if not names:
        return []
    needed = with_room(state, names)
    homes = homes_of(state)
    found = []
    for node in state.nodes.find("copy", needed[0]):
        kept = [
            backup
            for backup in node.backups
            if backup.volume in names and (former or is_current(backup, homes.get(backup.volume)))
        ]
        for moment in sorted({backup.taken_at for backup in kept}, reverse=True):
            shown = {backup.volume: backup for backup in kept if backup.shows(moment)}
            if shown.keys() >= set(needed):
                backups = tuple(shown[name] for name in names if name in shown)
                found.append(BackupSet(node, moment, backups))
                break
    return sorted(found, key=lambda backups: (-backups.taken_at, backups.node.id))


def restorable_sets(
    state: ClusterState, names: Sequence[str], *, former: bool = False
) -> list[BackupSet]:
    """Return the `backup_sets` of all these volumes, or if there are none, of the essential ones.

    Anonymous volumes are not essential, because they may have got their first data only after the
    last backup. Neither are renewable volumes, which need no backup. A volume that has never got a
    backup does not keep the others from being restored.
    """
    needed = [name for name in essential_volumes(state, names) if backups_of(state, name)]
    found = backup_sets(state, names, former=former) or backup_sets(state, needed, former=former)
    return [with_anonymous(state, backups) for backups in found]


def essential_volumes(state: ClusterState, names: Sequence[str]) -> list[str]:
    """Return those volumes of a group that are neither anonymous nor renewable."""
    anonymous = anonymous_with(state, names[0])
    return [name for name in names if name not in anonymous and not is_renewable(state, name)]


def with_anonymous(state: ClusterState, chosen: BackupSet) -> BackupSet:
    """Add to a set the backups that its services' anonymous volumes have of the same moment.

    They are found by their labels, because such a volume may be in no group now: it does not exist
    from ``stack down -v`` until a task writes to it.

    A lost volume that `lacks_room` joins with its last backup, as its services wait for it.
    """
    storages = storage_map(state)
    homes = homes_of(state)
    group = storages.group_of(Storage("volume", chosen.names[0]))
    services = {service.spec.name: service for service in group.services}
    nodes = {homes[name].node_id for name in chosen.names if name in homes}

    def belongs(backup: VolumeBackup) -> bool:
        service = services.get(backup.labels.get(SERVICE_LABEL, ""))
        if service is None or not is_anonymous(backup.volume, backup.labels):
            return False
        if backup.volume in homes and homes[backup.volume].node_id not in nodes:
            return False
        label = backup.labels.get(SLOT_LABEL)
        slots = (slot for slot in storages.slots_of(service) if str(slot) == label)
        return any(storages.needs_of_slot(service, slot) & group.storage for slot in slots)

    more = {
        backup.volume: backup
        for backup in chosen.node.backups
        if backup.shows(chosen.taken_at) and backup.volume not in chosen.names and belongs(backup)
    }
    for name in sorted(set(group.volumes).difference(chosen.names, more)):
        if lacks_room(state, name) and not node_with_data(state, name):
            own = (one for one in current_backups(state, name) if one in chosen.node.backups)
            more |= {one.volume: one for one in own if one.taken_at < chosen.taken_at}
    return chosen._replace(backups=(*chosen.backups, *more.values()))


def backups_with_id(
    state: ClusterState, name: str, backup_id: str
) -> list[tuple[Node, VolumeBackup]]:
    """Return the backups of a volume whose ID is or begins with a user's, each with its node.

    Raises:
        NotFound: there are none, or they have different IDs.
    """
    keepers = state.nodes.find("copy", name)
    every = [(node, backup) for node in keepers for backup in node.backups if backup.volume == name]
    found = [(node, backup) for node, backup in every if backup.id == backup_id]
    if not found:
        found = [(node, backup) for node, backup in every if backup.id.startswith(backup_id)]
    if len({backup.id for _, backup in found}) != 1:
        what = "several backups whose IDs begin with" if found else "no backup"
        raise NotFound(f"volume {name} has {what} {backup_id}: see `stack backup ls {name}`")
    return found


def sets_with_id(
    state: ClusterState, names: Sequence[str], name: str, backup_id: str, node: Node | None
) -> list[BackupSet]:
    """Return the backup of `name` with this ID, and those of the other `names` of the same moment.

    A backup may stand for several moments, and be on several nodes. The result has the sets with
    the most volumes, and among those the newest, one for each node. With `node`, only it counts.

    Raises:
        NotFound: as `backups_with_id`.
    """
    found = []
    for keeper, backup in backups_with_id(state, name, backup_id):
        if node is not None and node.id != keeper.id:
            continue
        candidates = [backup]
        candidates += (
            other for other in keeper.backups if other.volume in names and other.volume != name
        )
        for at in {candidate.taken_at for candidate in candidates}:
            shown = {candidate.volume: candidate for candidate in candidates if candidate.shows(at)}
            if name in shown:
                found.append(
                    BackupSet(keeper, at, tuple(shown[volume] for volume in sorted(shown)))
                )
    if not found:
        raise NotFound(f"backup {backup_id} is on another node: leave out --from-node")

    def merit(kept: BackupSet) -> tuple[int, Timestamp]:
        return len(kept.backups), kept.taken_at

    best = max(map(merit, found))
    return [with_anonymous(state, kept) for kept in found if merit(kept) == best]


def is_about_to_write(state: ClusterState, group: BackupGroup, node_id: NodeId) -> bool:
    """Whether a task of a group's services is about to run on a node.

    A task that only waits for the port of a domain has set its data up, and may wait for hours.
    """
    return any(
        task.status.state < TaskState.RUNNING and not task.status.awaits_ports
        for desired in group.members.values()
        for task in state.tasks_of_service(desired.service.id)
        if task.is_wanted and task.node_id == node_id
    )


def backed_up_names(state: ClusterState) -> set[str]:
    """Return the volumes that get backups on nodes, with the rest of their groups."""
    return {name for group in groups_of(state) if group.backups for name in group.names}


def left_backups(state: ClusterState) -> Iterator[tuple[Node, VolumeBackup]]:
    """Yield the backups that no run renews: of other data, or of volumes that ask for none."""
    backed_up = backed_up_names(state)
    homes = homes_of(state)
    for node in state.nodes:
        for backup in node.backups:
            if not (backup.volume in backed_up and is_current(backup, homes.get(backup.volume))):
                yield node, backup


def removable_backups(state: ClusterState) -> Iterator[tuple[Node, VolumeBackup]]:
    """Yield the `left_backups` that no pin keeps."""
    return (left for left in left_backups(state) if not pins_of_backup(state, left[1]))


def with_backups(state: ClusterState, node: Node, reported: Sequence[VolumeBackup]) -> Node:
    """Return a node with the backups that it reports.

    A backup that no leader has sent to the node gets no generation. So a node that lies cannot
    attract a volume's data, nor pass its own data off as the volume's. Invalid names of volumes are
    dropped, because users are shown commands with them.
    """
    homes = homes_of(state)
    reported_before = {(backup.volume, backup.generation) for backup in node.backups}

    def is_sent(backup: VolumeBackup) -> bool:
        home = homes.get(backup.volume)
        return (backup.volume, backup.generation) in reported_before or bool(
            home and node.id in home.keepers
        )

    accepted = []  # the newest first
    ranks = []  # of each accepted backup among those of its volume; 1 is the newest
    counts = Counter[str]()
    for backup in reversed(reported):
        counts[backup.volume] += 1
        if counts[backup.volume] <= MOST_OF_VOLUME and VOLUME_NAME.fullmatch(backup.volume):
            accepted.append(backup if is_sent(backup) else replace(backup, generation=0))
            ranks.append(counts[backup.volume])
    # The older backups of one volume must not take the place of another's newest.
    kept = sorted(range(len(accepted)), key=lambda index: ranks[index])[:MOST_BACKUPS]
    return replace(node, backups=tuple(accepted[index] for index in sorted(kept, reverse=True)))
