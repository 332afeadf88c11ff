"""Finds the volumes that get copies, and the copies that nodes have reported.

`cluster.features.backups.leader.runs` makes the copies. They belong to a generation of a volume's
data, which its home names. A home that is recorded anew has none yet: a load, a recovery or an
empty beginning ends a generation, and a move does not. Copies of former generations are never
replaced.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from cluster.locality.homes import homes_of
from cluster.model.container import Mount
from cluster.model.ids import VOLUME_NAME, NodeId
from cluster.model.node import Node
from cluster.model.service import Service, ServiceSpec
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import VolumeBackup, VolumeHome
from cluster.model.volume_mounts import is_bound, mounted_volumes, volumes_of_slot
from cluster.store.formats import use_format
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BACKUPS_LABEL, BackupPolicy, policy_in

MOST_BACKUPS: Final = 5000
MOST_OF_VOLUME: Final = 100
"""Of one node; managers store them, and compare those of a volume with each other."""


class DesiredBackup(NamedTuple):
    """The policy of a volume, and the service whose mount has it."""

    policy: BackupPolicy
    service: Service


class Group(NamedTuple):
    """Volumes with a policy that tasks need together; they are copied at one moment."""

    wishes: Mapping[str, DesiredBackup]  # by name, sorted

    @property
    def names(self) -> tuple[str, ...]:
        """Of the volumes."""
        return tuple(self.wishes)

    @property
    def backups(self) -> int:
        """On how many other nodes they are kept."""
        return max(wish.policy.backups for wish in self.wishes.values())

    @property
    def every_ns(self) -> int:
        """The time from one copy to the next."""
        return min(wish.policy.every_s for wish in self.wishes.values()) * SECOND_NS


class BackupSet(NamedTuple):
    """Copies of some volumes on one node, which show them all at the moment `taken_at`."""

    node: Node
    taken_at: Timestamp
    backups: tuple[VolumeBackup, ...]

    @property
    def names(self) -> tuple[str, ...]:
        """Of the volumes."""
        return tuple(copy.volume for copy in self.backups)


def check_backups(tx: Transaction, spec: ServiceSpec) -> None:
    """Accept a service that asks for copies only if every manager would make them.

    Raises:
        ClusterError: as `use_format`.
    """
    if _has_label(spec):
        use_format(tx, 2, "copies of volumes")


def desired_backups(state: ClusterState) -> dict[str, DesiredBackup]:
    """Return the volumes with a policy by name.

    Of several services the first by name counts, but a job only if there is no other: dumps need a
    task that runs, and proofs one that serves the data.
    """
    found: dict[str, DesiredBackup] = {}
    asking = (service for service in state.services if _has_label(service.spec))
    for service in sorted(asking, key=lambda one: (_is_job(one), one.spec.name)):
        for mount in _mounts(service.spec):
            policy = policy_of(mount)
            for name in _names(service, mount) if policy.is_wanted else ():
                found.setdefault(name, DesiredBackup(policy, service))
    return found


def groups_of(state: ClusterState) -> list[Group]:
    """Return all volumes with a policy, each in one group."""
    wishes = desired_backups(state)
    together = {name: frozenset({name}) for name in wishes}
    for service in filter(is_bound, state.services) if wishes else ():
        for names in needs_of_slots(service):
            joined = frozenset().union(*(together.get(name, {name}) for name in names))
            together.update(dict.fromkeys(joined, joined))
    sets = {tuple(sorted(together[name] & wishes.keys())) for name in wishes}
    return [Group({name: wishes[name] for name in names}) for names in sorted(sets)]


def needs_of_slots(service: Service) -> Iterator[set[str]]:
    """Yield the volumes that bind each task of a service."""
    is_single = service.spec.replicas <= 1
    for slot in range(1, max(1, service.spec.replicas) + 1):
        yield {v.name for v in volumes_of_slot(service, slot) if is_single or v.is_of_slot}


def policy_of(mount: Mount) -> BackupPolicy:
    """Return the policy of a mount; earlier releases have stored any label unchecked."""
    try:
        policy = policy_in(mount.volume_options.labels if mount.volume_options else None)
    except msgspec.DecodeError:
        return BackupPolicy()
    return BackupPolicy() if any(policy.problems()) else policy


def is_current(copy: VolumeBackup, home: VolumeHome | None) -> bool:
    """Whether a volume's present data descends from a copy, so that a newer one may replace it."""
    if home is None or not copy.generation:
        return False
    origin = home.origin
    is_before = origin and origin.generation == copy.generation and origin.taken_at >= copy.taken_at
    return copy.generation == home.generation or bool(is_before)


def backup_sets(
    state: ClusterState, names: Sequence[str], *, former: bool = False
) -> list[BackupSet]:
    """Return the newest moment that each node has of all these volumes, the newest first.

    Nodes that are down are among them. Copies of former generations only count with `former`.
    """
    homes, found = homes_of(state), []
    for node in state.nodes.find("copy", names[0]) if names else ():
        kept = [
            copy
            for copy in node.backups
            if copy.volume in names and (former or is_current(copy, homes.get(copy.volume)))
        ]
        for moment in sorted({copy.taken_at for copy in kept}, reverse=True):
            shown = {c.volume: c for c in kept if c.same_since <= moment <= c.taken_at}
            if len(shown) == len(names):
                found.append(BackupSet(node, moment, tuple(shown[name] for name in names)))
                break
    return sorted(found, key=lambda one: (-one.taken_at, one.node.id))


def is_starting(state: ClusterState, group: Group, node_id: NodeId) -> bool:
    """Whether a task of a group's services is about to run on a node."""
    return any(
        task.is_wanted and task.status.state < TaskState.RUNNING and task.node_id == node_id
        for wish in group.wishes.values()
        for task in state.tasks_of_service(wish.service.id)
    )


def backed_up_names(state: ClusterState) -> set[str]:
    """Return the volumes that get copies on nodes, with their companions that only go elsewhere."""
    return {name for group in groups_of(state) if group.backups for name in group.names}


def left_backups(state: ClusterState) -> Iterator[tuple[Node, VolumeBackup]]:
    """Yield the copies that no round renews: of other data, or of volumes that ask for none."""
    copied, homes = backed_up_names(state), homes_of(state)
    for node in state.nodes:
        for copy in node.backups:
            if not (copy.volume in copied and is_current(copy, homes.get(copy.volume))):
                yield node, copy


def with_backups(state: ClusterState, node: Node, reported: Sequence[VolumeBackup]) -> Node:
    """Return a node with the copies that it reports.

    Those that no leader has sent it belong to no generation: a node that lies neither gets the
    data of a volume that way, nor has its own taken for it. Names must be those of volumes,
    as users are shown commands with them.
    """
    homes, replace = homes_of(state), msgspec.structs.replace
    had = {(copy.volume, copy.generation) for copy in node.backups}

    def is_sent(copy: VolumeBackup) -> bool:
        home = homes.get(copy.volume)
        return (copy.volume, copy.generation) in had or bool(home and node.id in home.keepers)

    copies, counts = [], Counter[str]()
    for one in reversed(reported[:MOST_BACKUPS]):  # of each volume the newest first
        counts[one.volume] += 1
        if counts[one.volume] <= MOST_OF_VOLUME and VOLUME_NAME.fullmatch(one.volume):
            copies.append(one if is_sent(one) else replace(one, generation=0))
    return replace(node, backups=tuple(reversed(copies)))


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
