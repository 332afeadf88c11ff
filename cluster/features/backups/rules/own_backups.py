"""Plans to restore volumes, or a whole stack, from the backups that nodes keep of them.

A volume whose node is ready gets its backup there. A lost volume is restored on the node that keeps
the backup (`lost_volumes`), unless another is named. A *group* is the volumes that tasks need on
one node, and its *peers* are the groups that are backed up in the same run (`stack_runs`).
"""

import contextlib
from collections.abc import Sequence
from functools import partial
from shlex import quote
from typing import NamedTuple

from cluster.commands.stack_revisions import services_of_stack
from cluster.errors import FailedPrecondition, NotFound
from cluster.features.backups.rules import groups, lost_volumes, offers, stack_runs
from cluster.features.backups.rules.groups import BackupSet
from cluster.features.backups.rules.obstacles import lacking_with, shown_name
from cluster.features.backups.rules.partial_runs import about_newer
from cluster.features.backups.rules.restore_plan import (
    DAMAGE_HINT,
    USUAL_OPTIONS,
    OnNode,
    RestoreOptions,
    RestorePlan,
    about_other_moment,
    about_replacement,
    about_unchanged,
    check_restorable,
    joined,
    parts_from,
)
from cluster.features.volumes.rules import why_not_on
from cluster.locality.homes import check_free, homes_of, node_with_data
from cluster.locality.renewal import is_renewable
from cluster.locality.restored import check_certain
from cluster.locality.storage import Storage, storage_map
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import ID_CHARACTERS


class WantedBackup(NamedTuple):
    """A user's choice of a backup; empty members leave it to the cluster."""

    backup_id: str = ""
    keeper: Node | None = None
    options: RestoreOptions = USUAL_OPTIONS
    target: Node | None = None  # for lost volumes


def plan_volumes(
    state: ClusterState, names: Sequence[str], wanted: WantedBackup, now: Timestamp
) -> RestorePlan:
    """Plan to restore the groups of some volumes; without an ID they must be lost.

    Raises:
        ClusterError: there is no such backup, or it cannot be restored now.
    """
    plan = joined([_plan_group(state, name, wanted, now) for name in names])
    return with_rest(state, plan, now)


def plan_stack(
    state: ClusterState, stack: str, wanted: WantedBackup, now: Timestamp
) -> RestorePlan:
    """Plan to restore all volumes of a stack, lost or not, to one run; by default the last one.

    Raises:
        ClusterError: there is no such run, or one of its backups cannot be restored now.
    """
    own = [group for group in groups_of_stack(state, stack) if group.backups]
    named = _moment_of(state, stack, own, wanted.backup_id) if wanted.backup_id else None
    plans = []
    for peers in groups.by_run(own):
        peers.sort(key=lambda group: -max(stack_runs.moments_of(state, group.names[0]), default=0))
        moment = named or stack_runs.common_moment(state, peers)
        for group in peers:
            found = stack_runs.sets_at(state, group.names, moment) if moment else []
            if found := found or _last_sets(state, group, before=named):
                plans.append(_plan_sets(state, found, wanted.options, now))
    if not plans:
        raise NotFound(
            f"stack {stack} has no backup of its current data on a node",
            "choose one of `stack backup ls` with --id, or add --offsite",
        )
    if named:
        plans.append(RestorePlan((), _about_later_runs(state, own, wanted.backup_id, named)))
    return with_unchanged(state, joined(plans), stack)


def plan_lost(
    state: ClusterState,
    name: str,
    chosen: groups.BackupSet,
    options: RestoreOptions,
    now: Timestamp,
    *,
    target: Node | None = None,
) -> RestorePlan:
    """Plan to restore a lost volume and its group on `target`, or else where the backups are."""
    if target is None:
        target = chosen.node
    elif obstacle := _obstacle(chosen, options):
        raise FailedPrecondition(f"the backup of volume {name} {obstacle}")
    lost_volumes.check_lost(state, name, chosen.names, target)
    parts = parts_from(chosen, target)
    homes = homes_of(state)
    # The rest of its group may be intact, if only this volume was deleted on a ready node.
    is_node_lost = not any(node_with_data(state, one) for one in chosen.names)
    parts = [
        part._replace(is_lost=part.volume == name or (is_node_lost and part.volume in homes))
        for part in parts
    ]
    return RestorePlan(parts, _about_loss(state, chosen, target, now), options)


def groups_of_stack(state: ClusterState, stack: str) -> list[groups.BackupGroup]:
    """Return the groups of a stack that ask for backups anywhere.

    Raises:
        NotFound: the stack is not deployed.
    """
    if not stack or not services_of_stack(state, stack):
        raise NotFound(f"stack {stack} not found", "see `stack ls`, or deploy it first")
    return [group for group in groups.groups_of(state) if group.stack == stack]


def with_unchanged(state: ClusterState, plan: RestorePlan, stack: str) -> RestorePlan:
    """Return the plan for a whole stack with a note on each volume that it does not restore."""
    mounted = (name for one in services_of_stack(state, stack) for name in volumes_of_service(one))
    return joined([plan, RestorePlan((), about_unchanged(state, plan, mounted))])


def with_rest(state: ClusterState, plan: RestorePlan, now: Timestamp) -> RestorePlan:
    """Return the plan for some volumes with notes on the data of their stack that it leaves out."""
    rest = offers.about_rest(state, plan.targets, now)
    return plan._replace(notes=[*plan.notes, *rest, *_about_peers(state, plan)], about_rest=rest)


def _plan_group(
    state: ClusterState, name: str, wanted: WantedBackup, now: Timestamp
) -> RestorePlan:
    backup_id, keeper, options, target = wanted
    home = node_with_data(state, name)
    if backup_id and home is not None:
        names = lost_volumes.lost_with(state, name)
        found = groups.sets_with_id(state, names, name, backup_id, keeper)
        return _plan_in_place(state, name, found, home, options)
    if home is not None:  # first, as a restored volume would count as being in its backup's way
        check_free(state, name)
        lost_volumes.check_lost(state, name, [name], home)
    chosen = lost_volumes.choose_backups(
        state, name, keeper, now, backup_id, allows_damage=options.allows_damage
    )
    return plan_lost(state, name, chosen, options, now, target=target)


def _plan_sets(
    state: ClusterState, found: Sequence[groups.BackupSet], options: RestoreOptions, now: Timestamp
) -> RestorePlan:
    """Plan to restore a group from one of the nodes that have its backups of a moment."""
    for name in found[0].names:
        if home := node_with_data(state, name):
            return _plan_in_place(state, name, found, home, options)
    name = found[0].names[0]
    obstacle = partial(lost_volumes.obstacle_on_keeper, state, allows_damage=options.allows_damage)
    usable = [kept for kept in found if not obstacle(kept)]
    if not usable:
        raise FailedPrecondition(
            f"the backup of volume {name} is on {found[0].node.shown_name}, {obstacle(found[0])}",
            DAMAGE_HINT if found[0].is_damaged else "",
        )
    return plan_lost(state, name, lost_volumes.best_place(state, name, usable), options, now)


def _plan_in_place(
    state: ClusterState,
    name: str,
    found: Sequence[groups.BackupSet],
    home: Node,
    options: RestoreOptions,
) -> RestorePlan:
    def rank(copy: groups.BackupSet) -> tuple[bool, bool, bool]:
        return bool(_obstacle(copy, options)), copy.is_damaged, copy.node.id != home.id

    chosen = min(found, key=rank)
    if obstacle := _obstacle(chosen, options):
        backup_id = chosen.backups[chosen.names.index(name)].id[:ID_CHARACTERS]
        raise FailedPrecondition(f"backup {backup_id} of volume {name} {obstacle}")
    plan = RestorePlan(parts_from(chosen, home), (), options)
    check_restorable(state, plan.parts)
    for volume in chosen.names:
        check_certain(state, volume)
    notes = about_replacement(chosen.names, home, chosen.taken_at)
    notes.append("Later backups stay for some days, as stale ones.")
    notes += about_unchanged(
        state, plan, storage_map(state).group_of(Storage("volume", name)).volumes
    )
    return plan._replace(notes=notes)


def _moment_of(
    state: ClusterState, stack: str, own: Sequence[groups.BackupGroup], backup_id: str
) -> Timestamp:
    """Return the moment of a run. A backup keeps its ID for as long as its volume is unchanged."""
    found = _backups_with_id(state, own, backup_id)
    if len({backup.id for backup in found}) != 1:
        raise NotFound(f"stack {stack} has no single backup {backup_id}: see `stack backup ls`")
    last = min(backup.taken_at for backup in found)
    # The other volumes may have kept only an earlier one of the moments that this backup shows.
    every = [one for name in groups.volumes_in(own) for one in groups.backups_of(state, name)]
    moments = {one.taken_at for one in every if found[0].same_since <= one.taken_at <= last}

    def merit(at: Timestamp) -> tuple[int, Timestamp]:
        return len({backup.volume for backup in every if backup.shows(at)}), at

    return max(moments, key=merit, default=last)


def _backups_with_id(
    state: ClusterState, own: Sequence[groups.BackupGroup], backup_id: str
) -> list[VolumeBackup]:
    found = []
    for name in groups.volumes_in(own):
        with contextlib.suppress(NotFound):
            found += [backup for _, backup in groups.backups_with_id(state, name, backup_id)]
    return found


def _about_later_runs(
    state: ClusterState, own: Sequence[groups.BackupGroup], backup_id: str, chosen: Timestamp
) -> list[str]:
    """Name the newer data that a user expects who took the ID from an unchanged volume's row.

    That row has the time of a later run. No ID need stand for that whole run, so the advice is for
    single volumes.
    """
    every = [one for name in groups.volumes_in(own) for one in groups.backups_of(state, name)]
    sentences = []
    for listed in _backups_with_id(state, own, backup_id):
        newer = (one for one in every if one.shows(listed.taken_at) and one.same_since > chosen)
        ids = {one.volume: one.id[:ID_CHARACTERS] for one in newer}
        commands = [f"`stack backup restore {name} --id {ids[name]}`" for name in sorted(ids)]
        if commands:
            sentences.append(
                f"This ID is also listed with {time_text(listed.taken_at)}, as {listed.volume} had"
                f" not changed by then. For the other volumes' data of that time, run"
                f" {' and '.join(commands)} afterwards."
            )
    return sentences


def _last_sets(
    state: ClusterState, group: groups.BackupGroup, *, before: Timestamp | None
) -> list[groups.BackupSet]:
    """Return the newest backups of a group's current data, or of any data `before` a moment."""
    of_volumes = (stack_runs.moments_of(state, name, former=bool(before)) for name in group.names)
    moments = {at for own in of_volumes for at in own if before is None or at <= before}
    found = (stack_runs.sets_at(state, group.names, at) for at in sorted(moments, reverse=True))
    return next(filter(None, found), [])


def _about_peers(state: ClusterState, plan: RestorePlan) -> list[str]:
    """Name the live volumes that were backed up with those of a plan, and that it leaves out."""
    first = plan.parts[0]
    group = groups.group_of(state, first.volume)
    if group is None:
        return []
    homes = homes_of(state)
    newer = []
    for peer in stack_runs.peers_of(state, group):
        name = peer.names[0]
        origin = homes[name].origin
        is_restored = first.is_lost and origin is not None and origin.shows(first.taken_at)
        if name in plan.targets or is_restored or all(is_renewable(state, n) for n in peer.names):
            continue
        if node_with_data(state, name):
            newer += list(peer.names)
    backups = [part.source.backup for part in plan.parts if isinstance(part.source, OnNode)]
    if not newer or not backups:
        return []
    backup_id = max(backups, key=lambda backup: backup.same_since).id[:ID_CHARACTERS]
    return [about_other_moment(newer, f"--stack {group.stack} --id {backup_id}")]


def _about_loss(state: ClusterState, chosen: BackupSet, target: Node, now: Timestamp) -> list[str]:
    """Return what a user must know before backups replace lost volumes, a sentence each."""
    name = chosen.names[0]
    keeper = chosen.node.shown_name
    there = target.shown_name
    age = lost_volumes.age_of(chosen.taken_at, now).text
    home = homes_of(state).get(name)
    at = time_text(chosen.taken_at)
    sentences = [
        f"The backup on {keeper} dates from {at}, {age} old. What was written since is not in it."
    ]
    sentences += about_newer(state, chosen)
    old = state.node(home.node_id) if home is not None else None
    if old is not None and old.status.state == "down":
        sentences.append(
            f"If {old.shown_name} is only unreachable, the service may still run and write there"
            " until the node is back. Then it is stopped, and the volume is set aside, not merged."
        )
    if reason := why_not_on(state, target, chosen.names):
        sentences.append(
            f"The service cannot start on {there}, as {reason}: move the volume to another node."
        )
    for storage in lacking_with(state, chosen._replace(node=target)):
        shown = shown_name(state, storage)
        use = f"`stack volume use {quote(storage.name)} {there}`"
        way_out = f"load it, or start empty with {use}"
        if storage.kind == "path":
            way_out = f"put its files at {storage.name} on {there}, then run {use}"
        sentences.append(f"There is no backup of {shown}, and the service waits for it: {way_out}.")
    return sentences


def _obstacle(backups: groups.BackupSet, options: RestoreOptions) -> str:
    """Return why backups cannot be restored, as words that follow their ID; else ""."""
    there = backups.node.shown_name
    if backups.is_damaged and not options.allows_damage:
        way_out = f"choose another one in `stack backup ls`; {DAMAGE_HINT}"
        return f"on {there} is damaged: {way_out}"
    if backups.node.status.state != "ready":
        return f"is on {there}, which is {backups.node.status.state}"
    return ""
