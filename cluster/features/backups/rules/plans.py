"""Decides for `copy_rounds` when volumes are copied, where to, and which copies go; pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, Unavailable
from cluster.features.backups.rules.groups import Group, is_current, is_starting
from cluster.features.backups.rules.health import good_sets
from cluster.features.backups.rules.lost_volumes import policies_of
from cluster.locality.homes import homes_of, set_home
from cluster.model.constraint import node_fits, parse
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.placement import Placement
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import BACKUPS_FEATURE, FrozenVolume, VolumeBackup, VolumeHome
from cluster.model.volume_mounts import volumes_of
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.store.formats import can_use_format
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

_YEAR_NS: Final = 365 * 24 * 3600 * SECOND_NS
_MOST_KEEPERS: Final = 32


def is_due(state: ClusterState, group: Group, now: Timestamp) -> bool:
    """Whether a round is to begin; a copy on a node that is away counts until it is old."""
    homes = [homes_of(state)[name] for name in group.names]
    source = state.node(homes[0].node_id)
    if source is None or source.status.state != "ready" or any(home.hold for home in homes):
        return False
    if not can_use_format(state, 2):  # an older leader has stored the label
        return False
    ages = [now - one.taken_at for one in good_sets(state, group)]
    if is_starting(state, group, source.id) and (not ages or ages[0] < 2 * group.every_ns):
        return False  # a database that is half set up makes no good copy
    if any(home.backup_error for home in homes):
        return True
    fresh = sum(0 <= age < group.every_ns for age in ages)
    return fresh < group.backups and (not fresh or fresh < len(targets(state, group, source)))


def targets(state: ClusterState, group: Group, source: Node) -> list[Node]:
    """Return the nodes that may keep copies, the best first.

    Constraints keep data off a node as they do tasks, except those that name the one node.
    """
    placements = [w.service.spec.task_template.placement for w in group.wishes.values()]
    constraints = [
        text
        for placement in placements
        for text in (placement or Placement()).constraints
        if not (parse(text).is_equal and parse(text).key.lower() in ("node.hostname", "node.id"))
    ]

    def rank(node: Node) -> tuple[bool, bool, int, str]:
        has_one = any(current_backups(state, node, name) for name in group.names)
        kept_bytes = sum(copy.size_bytes for copy in node.backups)
        return bool(node.full_disks), not has_one, kept_bytes, node.id

    others = (node for node in state.nodes if node.id != source.id and node.accepts_tasks)
    able = (n for n in others if n.supports(BACKUPS_FEATURE) and node_fits(constraints, n))
    return sorted(able, key=rank)


def lack_of_nodes(state: ClusterState, group: Group, found: int) -> str:
    """Return why there are only so many nodes for the copies."""
    old = sorted(n.shown_name for n in state.nodes if not n.supports(BACKUPS_FEATURE))
    way_out = f"upgrade stackd on {', '.join(old[:5])}" if old else "add one, or ask for fewer"
    return (
        f"copies: {group.backups} needs as many other active nodes that meet the service's"
        f" constraints, and has {found}: {way_out}"
    )


def current_backups(state: ClusterState, node: Node, name: str) -> list[VolumeBackup]:
    """Return the copies of a volume on a node that a newer one replaces, the newest last."""
    home = homes_of(state).get(name)
    found = (copy for copy in node.backups if copy.volume == name and is_current(copy, home))
    return sorted(found, key=lambda copy: copy.taken_at)


def surplus(
    state: ClusterState, group: Group, kept: Mapping[NodeId, set[str]]
) -> Iterator[tuple[Node, VolumeBackup]]:
    """Yield the copies that go when a round has renewed those that are `kept`, as "volume/ID"."""
    for node in state.nodes:
        if node.id in kept or (len(kept) >= group.backups and node.status.state == "ready"):
            for name in group.names:
                for copy in current_backups(state, node, name):
                    if f"{name}/{copy.id}" not in kept.get(node.id, ()):
                        yield node, copy


def dumping_task(state: ClusterState, group: Group, name: str, source: Node) -> str:
    """Return the task in whose container the dump of a volume is written.

    A command runs only with the settings beside which it was accepted: a token may have replaced
    settings that it has no right to, while their task still runs.

    Raises:
        Unavailable: none runs.
    """
    policy, service = group.wishes[name]
    is_outdated = OutdatedCheck(state, service)
    for task in state.tasks_of_service(service.id):
        is_here = task.node_id == source.id and task.status.state == TaskState.RUNNING
        if is_here and task.is_wanted and any(one.name == name for one in volumes_of(task)):
            own = dict(policies_of(task)).get(name)
            if (own is not None and own.dump == policy.dump) or not is_outdated(task):
                return task.id
    raise Unavailable(
        f"the dump needs a task of service {service.spec.name} with its present settings, and none"
        " runs"
    )


def next_moment(state: ClusterState, group: Group, now: Timestamp) -> Timestamp:
    """Return the time for a round: later than all before, even if the clock was set back."""
    sent = (copy for node in state.nodes for copy in node.backups if copy.generation)
    times = [copy.taken_at + 1 for copy in sent if copy.volume in group.wishes]
    return Timestamp(max([now, *(time for time in times if time < now + _YEAR_NS)]))


def accept(
    tx: Transaction, before: VolumeHome, frozen: FrozenVolume, copy: VolumeBackup
) -> VolumeBackup:
    """Return the record of a volume that was frozen when it had the home `before`.

    Data that was never copied begins a generation, and so does a directory that was made anew.

    Raises:
        ClusterError: the data must not replace the copies.
    """
    name, home = copy.volume, check_home(tx.state, copy.volume, before)
    if home.mark not in ("", frozen.mark):
        home = replace(home, generation=0, origin=None)
    full = (one for node in tx.state.nodes for one in node.backups if not one.is_empty)
    if frozen.is_empty and any(one.volume == name and is_current(one, home) for one in full):
        raise FailedPrecondition(
            f"volume {name} is empty, so its copies stay as they are: if that is right, run"
            f" `stack volume rm --copies {name}`"
        )
    home = replace(home, generation=home.generation or copy.taken_at, mark=frozen.mark)
    set_home(tx, name, home)
    facts = {"size_bytes": frozen.size_bytes, "digest": frozen.digest, "is_empty": frozen.is_empty}
    return replace(copy, generation=home.generation, **facts)


def check_home(state: ClusterState, name: str, before: VolumeHome) -> VolumeHome:
    """Return the home of a volume.

    Raises:
        Unavailable: it has other data than `before`, or on another node.
    """
    home = homes_of(state).get(name)
    if home is None or (home.node_id, home.generation) != (before.node_id, before.generation):
        raise Unavailable(f"volume {name} was moved or replaced meanwhile")
    return home


def add_keeper(tx: Transaction, group: Group, node_id: NodeId) -> None:
    """Record that a node is sent copies, so that its reports of them count."""
    for name in group.names:
        if (home := homes_of(tx.state).get(name)) and node_id not in home.keepers:
            set_home(tx, name, replace(home, keepers=(*home.keepers, node_id)[-_MOST_KEEPERS:]))


def note_error(tx: Transaction, group: Group, error: str) -> None:
    """Store why a round has failed, "" if it has not."""
    for name in group.names:
        if (home := homes_of(tx.state).get(name)) and home.backup_error != error:
            set_home(tx, name, replace(home, backup_error=error))
