"""Finds the volumes that get backups, and the backups that nodes have reported.

`leader.runs` makes the backups. They belong to a generation of a volume's
data, which its home names. A home that is recorded anew has none yet: a load, a recovery or an
empty beginning ends a generation, and a move does not. Backups of former generations are never
replaced.
"""

from __future__ import annotations

import functools
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from cluster.features.volumes.rules import needs_of_slots
from cluster.locality.homes import homes_of
from cluster.locality.policies import policy_of
from cluster.model.container import Mount
from cluster.model.ids import VOLUME_NAME, NodeId
from cluster.model.node import Node
from cluster.model.service import Service, ServiceSpec
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import VolumeBackup, VolumeHome
from cluster.model.volume_mounts import is_bound, mounted_volumes
from cluster.store.formats import use_format
from cluster.store.state import ClusterState
from cluster.store.table import Table
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BACKUPS_LABEL, BackupPolicy

MOST_BACKUPS: Final = 5000
MOST_OF_VOLUME: Final = 100
"""Of one node; managers store them, and compare those of a volume with each other."""


class DesiredBackup(NamedTuple):
    """The policy of a volume, and the service whose mount has it."""

    policy: BackupPolicy
    service: Service


class Group(NamedTuple):
    """Volumes with a policy that tasks need together; they are backed up at one moment."""

    members: Mapping[str, DesiredBackup]  # by name, sorted

    @property
    def names(self) -> tuple[str, ...]:
        """Of the volumes."""
        return tuple(self.members)

    @property
    def backups(self) -> int:
        """On how many other nodes they are kept."""
        return max(desired.policy.backups for desired in self.members.values())

    @property
    def every_ns(self) -> int:
        """The time from one backup to the next."""
        return min(desired.policy.every_s for desired in self.members.values()) * SECOND_NS


class BackupSet(NamedTuple):
    """Backups of some volumes on one node, which show them all at the moment `taken_at`."""

    node: Node
    taken_at: Timestamp
    backups: tuple[VolumeBackup, ...]

    @property
    def names(self) -> tuple[str, ...]:
        """Of the volumes."""
        return tuple(backup.volume for backup in self.backups)


def check_backups(tx: Transaction, spec: ServiceSpec) -> None:
    """Accept a service that asks for backups only if every manager would make them.

    Raises:
        ClusterError: as `use_format`.
    """
    if _has_label(spec):
        use_format(tx, 2, "backups of volumes")


def desired_backups(state: ClusterState) -> dict[str, DesiredBackup]:
    """Return the volumes with a policy by name.

    Of several services the first by name counts, but a job only if there is no other: dumps need a
    task that runs, and restore tests one that serves the data.
    """
    found: dict[str, DesiredBackup] = {}
    asking = (service for service in state.services if _has_label(service.spec))
    for service in sorted(asking, key=lambda one: (_is_job(one), one.spec.name)):
        for mount in _mounts(service.spec):
            policy = policy_of(mount)
            for name in _names(service, mount) if policy.is_wanted else ():
                found.setdefault(name, DesiredBackup(policy, service))
    return found


def groups_of(state: ClusterState) -> Sequence[Group]:
    """Return all volumes with a policy, each in one group."""
    return _groups(state.services)


@functools.lru_cache(maxsize=1)  # the leader's loops ask each second
def _groups(services: Table[Service]) -> Sequence[Group]:
    members = desired_backups(ClusterState(services=services))
    together = {name: frozenset({name}) for name in members}
    for service in filter(is_bound, services) if members else ():
        for names in needs_of_slots(service):
            joined = frozenset().union(*(together.get(name, {name}) for name in names))
            together.update(dict.fromkeys(joined, joined))
    sets = {tuple(sorted(together[name] & members.keys())) for name in members}
    return [Group({name: members[name] for name in names}) for names in sorted(sets)]


def restoring_service(state: ClusterState, name: str) -> str:
    """Return the name of the service that reads a dump of a volume, "" if none has a policy."""
    desired = desired_backups(state).get(name)
    return desired.service.spec.name if desired else ""


def is_current(backup: VolumeBackup, home: VolumeHome | None) -> bool:
    """Whether a volume's present data descends from a backup, so a newer one may replace it."""
    if home is None or not backup.generation:
        return False
    origin = home.origin
    is_before = (
        origin and origin.generation == backup.generation and origin.taken_at >= backup.taken_at
    )
    return backup.generation == home.generation or bool(is_before)


def backup_sets(
    state: ClusterState, names: Sequence[str], *, former: bool = False
) -> list[BackupSet]:
    """Return the newest moment that each node has of all these volumes, the newest first.

    Nodes that are down are among them. Backups of former generations only count with `former`.
    """
    homes, found = homes_of(state), []
    for node in state.nodes.find("copy", names[0]) if names else ():
        kept = [
            backup
            for backup in node.backups
            if backup.volume in names and (former or is_current(backup, homes.get(backup.volume)))
        ]
        for moment in sorted({backup.taken_at for backup in kept}, reverse=True):
            shown = {c.volume: c for c in kept if c.same_since <= moment <= c.taken_at}
            if len(shown) == len(names):
                found.append(BackupSet(node, moment, tuple(shown[name] for name in names)))
                break
    return sorted(found, key=lambda one: (-one.taken_at, one.node.id))


def is_starting(state: ClusterState, group: Group, node_id: NodeId) -> bool:
    """Whether a task of a group's services is about to run on a node."""
    return any(
        task.is_wanted and task.status.state < TaskState.RUNNING and task.node_id == node_id
        for desired in group.members.values()
        for task in state.tasks_of_service(desired.service.id)
    )


def backed_up_names(state: ClusterState) -> set[str]:
    """Return the volumes that get backups on nodes, with the rest of their groups."""
    return {name for group in groups_of(state) if group.backups for name in group.names}


def left_backups(state: ClusterState) -> Iterator[tuple[Node, VolumeBackup]]:
    """Yield the backups that no run renews: of other data, or of volumes that ask for none."""
    backed_up, homes = backed_up_names(state), homes_of(state)
    for node in state.nodes:
        for backup in node.backups:
            if not (backup.volume in backed_up and is_current(backup, homes.get(backup.volume))):
                yield node, backup


def with_backups(state: ClusterState, node: Node, reported: Sequence[VolumeBackup]) -> Node:
    """Return a node with the backups that it reports.

    Those that no leader has sent it belong to no generation: a node that lies neither gets the
    data of a volume that way, nor has its own taken for it. Names must be those of volumes,
    as users are shown commands with them.
    """
    homes, replace = homes_of(state), msgspec.structs.replace
    had = {(backup.volume, backup.generation) for backup in node.backups}

    def is_sent(backup: VolumeBackup) -> bool:
        home = homes.get(backup.volume)
        return (backup.volume, backup.generation) in had or bool(home and node.id in home.keepers)

    backups, counts = [], Counter[str]()
    for one in reversed(reported[:MOST_BACKUPS]):  # of each volume the newest first
        counts[one.volume] += 1
        if counts[one.volume] <= MOST_OF_VOLUME and VOLUME_NAME.fullmatch(one.volume):
            backups.append(one if is_sent(one) else replace(one, generation=0))
    return replace(node, backups=tuple(reversed(backups)))


def _is_job(service: Service) -> bool:
    return service.spec.is_job or service.timetable is not None


def _mounts(spec: ServiceSpec) -> Sequence[Mount]:
    container = spec.task_template.container_spec
    return container.mounts if container is not None else ()


def _has_label(spec: ServiceSpec) -> bool:
    options = (mount.volume_options for mount in _mounts(spec))
    return any(one is not None and BACKUPS_LABEL in (one.labels or ()) for one in options)


def _names(service: Service, mount: Mount) -> Iterator[str]:
    """Yield the names that a mount has in the slots of its service."""
    spec, replace = service.spec, msgspec.structs.replace
    assert spec.task_template.container_spec is not None
    container = replace(spec.task_template.container_spec, mounts=(mount,))
    alone = replace(spec.task_template, container_spec=container)
    for slot in range(1, max(1, spec.replicas if "{{" in mount.source else 1) + 1):
        for volume in mounted_volumes(
            alone, slot=slot, service_id=service.id, service_name=spec.name, labels=spec.labels
        ):
            yield volume.name
