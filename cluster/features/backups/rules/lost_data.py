"""Says what becomes of the data on a node that is lost in a trial of `loss_trial`.

It asks the functions with which `leader.recovery` chooses a backup and allows a failover, so it
names the backup that a restore would take. `node_loss` adds the services.
"""

from collections.abc import Iterator, Mapping, Sequence
from shlex import quote
from typing import Literal, NamedTuple

from cluster.errors import FailedPrecondition, NotFound
from cluster.features.backups.rules import groups
from cluster.features.backups.rules.failover import check_target
from cluster.features.backups.rules.health import healths
from cluster.features.backups.rules.loss_trial import Trial
from cluster.features.backups.rules.lost_sources import (
    Source,
    losses_of,
    must_not_go_back,
    source_of,
)
from cluster.features.backups.rules.lost_volumes import (
    age_of,
    best_place,
    choose_backups,
    fails_over_after_s,
    is_restored_unasked,
    lost_with,
)
from cluster.features.backups.rules.obstacles import is_left_to_peers, owner_name, shown_name
from cluster.features.backups.rules.offers import restore_command, services_with
from cluster.features.backups.rules.offsite import offsite_of
from cluster.features.volumes.convert import services_by_volume
from cluster.features.volumes.paths import KeptPath
from cluster.locality.homes import homes_of
from cluster.locality.paths import is_on_network
from cluster.locality.renewal import is_renewable
from cluster.locality.storage import Storage, elsewhere_in, mounted_by, storage_map
from cluster.locality.takeover import takeover_command
from cluster.model.nodes.node import Node
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.anonymous_volumes import is_anonymous

Outcome = Literal["made anew", "fails over", "restore by hand", "off-site only", "blocked", "lost"]


class Fate(NamedTuple):
    """What becomes of some storage; `command` brings it back, and `backup_at` dates its backup."""

    storage: Storage
    outcome: Outcome
    text: str
    command: str = ""
    backup_at: Timestamp = Timestamp(0)


def fates(
    before: ClusterState, trial: Trial, paths: Sequence[KeptPath], now: Timestamp
) -> Iterator[Fate]:
    """Yield the fate of each volume and each of the `paths` whose data is on the lost node."""
    node = trial.node
    homes = homes_of(before)
    names = sorted(name for name, home in homes.items() if home.node_id == node.id)
    desired = (groups.group_of(before, name) for name in names)
    in_dumps = groups.below_dumps(before, {name for one in desired if one for name in one.dumps})
    failovers = _failovers(trial, names, now)
    offered = _offered(trial.state, names)
    anonymous = before.cluster.anonymous_volumes if before.cluster else {}
    users = services_by_volume(before) if names else {}
    for name in names:
        volume = Storage("volume", name)
        if name in in_dumps or elsewhere_in(before).has(volume):
            continue
        if not is_renewable(before, name):
            restore = offered.get(name) or _own_restore(trial.state, name)
            fate = _with_needed_leader(trial, _fate_of(trial, volume, restore, failovers, now))
            yield fate if name in users else _as_unused(fate)
        elif name not in anonymous:
            text = "It has only files of the project, so another node can make it anew."
            yield Fate(volume, "made anew", text)
    for name in sorted(_own_volumes(before, node) - homes.keys()):
        text = "Each node has its own data in this volume, and this node's has no backup."
        yield Fate(Storage("volume", name), "lost", text)
    for kept in paths:
        if kept.node_id == node.id and not is_on_network(before, node.id, kept.path):
            yield Fate(kept.path, "lost", "Bind mounts have no backups.")


def name_of(state: ClusterState, storage: Storage) -> str:
    """Name storage as its compose file does; a volume without the word "volume"."""
    return shown_name(state, storage).removeprefix("volume ")


def only_backups_on(state: ClusterState, node: Node) -> list[str]:
    """Return the volumes of other nodes that have good backups on this node, and on no other."""
    return [
        health.name
        for health in healths(state)
        if {kept.node.id for kept in health.sets if kept.node.status.state != "down"} == {node.id}
    ]


class _Restore(NamedTuple):
    """The backups of a volume, and the command that restores them."""

    source: Source
    command: str


class _Failover(NamedTuple):
    """After how many seconds a volume is restored automatically, or else why it is not."""

    after_s: int = 0
    obstacle: str = ""


def _failovers(trial: Trial, names: Sequence[str], now: Timestamp) -> Mapping[str, _Failover]:
    """Return the failovers that these volumes ask for, with the volumes that come along."""
    state = trial.state
    waiting = (task for task in state.tasks.find("state", TaskState.PENDING.name) if task.is_wanted)
    awaited = {volume.name for task in waiting for volume in volumes_of(task)}
    found: dict[str, _Failover] = {}
    for name in names:
        group = groups.group_of(state, name)
        if group is None or not (
            group.members[name].policy.failover_after_s or is_restored_unasked(state, name)
        ):
            continue
        if not trial.managers.have_majority:
            found[name] = _Failover(obstacle="the managers have no majority")
            continue
        try:
            after_s = fails_over_after_s(state, name)
            chosen = choose_backups(state, name, None, now)
            check_target(state, chosen)
        except (FailedPrecondition, NotFound) as error:
            found.setdefault(name, _Failover(obstacle=error.text))
            continue
        if name not in awaited:
            found.setdefault(name, _Failover(obstacle="no task would wait for it"))
        elif error_text := homes_of(state)[name].failover_error:
            found[name] = _Failover(obstacle=f"it has failed: {error_text}")
        else:
            found |= dict.fromkeys(chosen.names, _Failover(after_s))
    return found


def _fate_of(
    trial: Trial,
    volume: Storage,
    restore: _Restore | None,
    failovers: Mapping[str, _Failover],
    now: Timestamp,
) -> Fate:
    state = trial.state
    name = volume.name
    setting = offsite_of(state)
    saved = setting.saved.get(name) if setting is not None else None
    offsite_at = saved.at if saved is not None else Timestamp(0)
    every = groups.restorable_sets(state, lost_with(state, name))
    others = [kept for kept in every if kept.node.id != trial.node.id]
    if every and must_not_go_back(state, name):
        text = "It must not go back to a backup. Its member can start empty, and copy from others."
        return Fate(volume, "lost", text, f"stack volume use {quote(name)} NODE")
    if restore is not None and restore.source.on_nodes:
        chosen = best_place(state, name, restore.source.on_nodes)
        text = _about_backup(f"on {chosen.node.shown_name}", chosen.taken_at, now)
        if offsite_at > chosen.taken_at:
            text += f" The off-site backup is newer: {age_of(offsite_at, now).text} old."
        failover = failovers.get(name, _Failover())
        if failover.after_s:
            text += f" It is restored once the node has been down for over {failover.after_s}s."
            return Fate(volume, "fails over", text, "", chosen.taken_at)
        if failover.obstacle:
            text += f" There is no automatic failover, as {failover.obstacle}."
        elif obstacle := _against_start(state, chosen):
            text += f" That alone does not start its services: {obstacle}."
        return Fate(volume, "restore by hand", text, restore.command, chosen.taken_at)
    if restore is not None and offsite_at:
        text = _about_backup("off-site", offsite_at, now)
        return Fate(volume, "off-site only", text, restore.command, offsite_at)
    if others:
        text = f"No backup can be restored at present: {_why_not(state, name, others[0], now)}."
        return Fate(volume, "blocked", text, "", others[0].taken_at)
    if every:
        return Fate(volume, "lost", "Its only backups are on the same node.")
    if is_left_to_peers(state, volume):
        text = "Its backups are turned off. Its replica can start empty, and copy from the others."
        return Fate(volume, "lost", text, f"stack volume use {quote(name)} NODE")
    return Fate(volume, "lost", "It has no backup.")


def _as_unused(fate: Fate) -> Fate:
    """Say how to remove a volume without backups whose service is gone, such as an old proxy."""
    if fate.outcome != "lost":
        return fate
    removal = f"stack volume rm {quote(fate.storage.name)}"
    return fate._replace(
        text=f"{fate.text} No service uses it: unless you need it, run '{removal}'."
    )


def _with_needed_leader(trial: Trial, fate: Fate) -> Fate:
    """Say what has to come before a fate's command, or instead, if no leader would carry it out."""
    if trial.managers.have_majority or not fate.command:
        return fate
    if trial.managers.left:
        survivor = min(trial.managers.left, key=lambda node: node.shown_name)
        first = f"First let {survivor.shown_name} take over with {takeover_command(survivor)}."
        return fate._replace(text=f"{fate.text} {first}")
    setting = offsite_of(trial.state)
    if setting is None or setting.is_paused:
        way_out = "make a new cluster of the other nodes"
        if fate.outcome == "restore by hand":
            way_out += ", restore the volume there, and only then deploy"
        return fate._replace(text=f"{fate.text} No manager is left: {way_out}.", command="")
    text = f"{fate.text} No manager is left: first restore the cluster on a new host."
    return fate._replace(text=text, command="stack backup cluster restore --from DESTINATION")


def _offered(state: ClusterState, names: Sequence[str]) -> dict[str, _Restore]:
    """Return the backups and the command of each volume that the offer of its owner restores."""
    storages = storage_map(state)
    users = (storages.group_of(Storage("volume", name)).services for name in names)
    owners = {owner_name(service): service for services in users for service in services}
    found: dict[str, _Restore] = {}
    for service in owners.values():
        sources = losses_of(state, services_with(state, service)).sources
        command = restore_command(sources)
        for source in sources:
            found |= dict.fromkeys(source.names, _Restore(source, command))
    return found


def _own_restore(state: ClusterState, name: str) -> _Restore | None:
    """Return how a volume that no offer names is restored, such as one that no service uses."""
    source = source_of(state, name, {})
    return _Restore(source, restore_command([source])) if source is not None else None


def _about_backup(where: str, taken_at: Timestamp, now: Timestamp) -> str:
    age = age_of(taken_at, now).text
    return f"The backup {where} is {age} old, and what was written since is lost."


def _against_start(state: ClusterState, chosen: groups.BackupSet) -> str:
    try:
        check_target(state, chosen)
    except FailedPrecondition as error:
        return error.text
    return ""


def _why_not(state: ClusterState, name: str, kept: groups.BackupSet, now: Timestamp) -> str:
    try:
        choose_backups(state, name, kept.node, now)
    except (FailedPrecondition, NotFound) as error:
        return error.text
    return ""


def _own_volumes(state: ClusterState, node: Node) -> set[str]:
    """Return the named local volumes to which the tasks of a node may write."""
    tasks = (task for task in state.tasks_of_node(node.id) if task.is_active)
    mounted = (one for task in tasks for one in mounted_by(task))
    written = {one.name for one, mount in mounted if one.kind == "volume" and not mount.read_only}
    local = (one for one in node.volumes or () if one.name not in elsewhere_in(state).volumes)
    named = (one for one in local if not is_anonymous(one.name, one.labels))
    return {one.name for one in named if one.name in written and one.content != "given"}
