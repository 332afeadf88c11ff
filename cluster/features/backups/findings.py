"""Finds lost volumes, old or missing backups, and what a restore leaves to the user; pure."""

from collections import defaultdict
from collections.abc import Callable, Iterator

from cluster.features.backups.rules.groups import (
    backed_up_names,
    backup_sets,
    left_backups,
)
from cluster.features.backups.rules.health import LATE, healths, offsite_statuses
from cluster.features.backups.rules.losses import left_findings, loss_findings
from cluster.features.backups.rules.lost_volumes import age_of
from cluster.features.backups.rules.offsite import PAUSED
from cluster.features.backups.rules.plans import lack_of_nodes, targets
from cluster.features.backups.rules.retention import has_shrunk, room_warnings, shrink_warning
from cluster.locality.homes import homes_of
from cluster.locality.renewal import is_renewable
from cluster.locality.restored import doubt_about, unreported_nodes, way_to_reports
from cluster.locality.storage import storage_map
from cluster.model.diagnosis import Finding, Severity, finding
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volume import LINK_PORT, VolumeBackup
from cluster.model.volume_mounts import volumes_of_service
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.restart_policy import ended_by_itself, policy_of
from cluster.store.state import ClusterState


def backup_findings(
    state: ClusterState, now: Timestamp, delay_of: Callable[..., str]
) -> Iterator[Finding]:
    """Yield what is wrong with the backups of all volumes; see `Turns.backup_delay`."""
    relayed: dict[NodeId, Node] = {}
    lacked_room = room_warnings(state, now)
    for one in healths(state):
        if trouble := one.trouble(now):
            text = f"volume {one.name} {trouble}"
            for newest in one.sets[:1]:
                age = age_of(newest.taken_at, now).text
                text += f": the newest is {age} old, on {newest.node.shown_name}"
            is_safe = bool(one.sets) and now - one.sets[0].taken_at <= one.max_age_ns
            remedy = "; ".join(filter(None, (one.home.backup_error, delay_of(one.name)))) or (
                "wait until its node is ready and a backup has arrived; for a large volume raise"
                " x-stack.every, or `stack backup rate`"
            )
            source = state.node(one.home.node_id)
            if source and (found := len(targets(state, one.group, source))) < one.group.backups:
                remedy = one.home.backup_error or lack_of_nodes(state, one.group, found)
            is_bad = not is_safe and bool(one.sets or one.home.backup_error)
            severity: Severity = "error" if is_bad else "warning"
            yield finding(severity, "volumes", one.home, text, remedy, one.name)
        for warning in (shrink_warning(state, one.group, one.name), lacked_room.get(one.name)):
            if warning:
                text = f"volume {one.name} {warning[0]}"
                yield finding("warning", "volumes", one.home, text, warning[1])
        relayed |= {s.node.id: s.node for s in one.sets if s.backups[0].is_relayed}
    for node in relayed.values():
        text = "backups of volumes reach this node through the leader"
        remedy = f"open TCP port {LINK_PORT} between all nodes"
        yield finding("warning", "volumes", node, text, remedy)
    for there in offsite_statuses(state, now):
        if there.trouble and (there.reason != PAUSED or not there.name):
            what = f"volume {there.name}" if there.name else "the cluster"
            is_bad = now - there.saved.at > there.max_age_ns and there.reason != PAUSED
            delay = delay_of(there.name, is_offsite=True)
            reason = "; ".join(filter(None, (there.reason, delay)))
            reason = (
                (delay or "wait for it, or raise x-stack.every") if there.reason == LATE else reason
            )
            text = f"{what} {there.trouble}"
            remedy = reason or "wait until it has arrived"
            yield finding("error" if is_bad else "warning", "volumes", None, text, remedy, what)
    yield from _stale_findings(state, now)


def _stale_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the stale backups; removing them is advised only if a good newer backup exists."""
    backed_up = backed_up_names(state)
    homes = homes_of(state)
    stale: defaultdict[str, list[tuple[Node, VolumeBackup]]] = defaultdict(list)
    for node, backup in sorted(left_backups(state), key=lambda one: one[1].taken_at):
        stale[backup.volume].append((node, backup))
    for name, found in sorted(stale.items()):
        test = homes[name].restore_test if name in backed_up and name in homes else None
        newer = [one.backups[0] for one in backup_sets(state, [name])]
        remedy = f"it may have data that no other backup has: see `stack backup ls {name}`"
        is_verified = test is not None and test.worked_at and not test.error
        if (
            is_verified
            and not doubt_about(state, name)
            and any(
                not new.is_damaged and not any(has_shrunk(old, new) for _, old in found)
                for new in newer
            )
        ):
            remedy = f"if nobody needs it: stack backup rm --stale {name}"
        why = "the volume's data was replaced"
        why = why if name in backed_up else "no service asks for backups"
        for node, backup in {node.id: (node, backup) for node, backup in found}.values():
            text = (
                f"a stale backup of volume {name} is kept ({why});"
                f" it is {age_of(backup.taken_at, now).text} old"
            )
            yield finding("warning", "volumes", node, text, remedy)


def volume_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the volumes that are missing, and what the loss of a node would or did leave."""
    yield from left_findings(state)
    needed = {
        name
        for service in state.services
        if service.spec.is_global or service.spec.replicas
        for name in volumes_of_service(service)
        if not is_renewable(state, name)
    }
    yield from loss_findings(state, needed)
    for name, home in homes_of(state).items():
        node = state.node(home.node_id)
        if name not in needed or home.may_create or home.is_awaited or doubt_about(state, name):
            continue
        if node is None:
            text = f"volume {name} was on this node, which was removed from the cluster"
        elif node.volumes is not None and all(volume.name != name for volume in node.volumes):
            text = f"volume {name} is missing, and its services wait for it"
        else:
            continue
        load = f"volume load {name} -i FILE --node NODE"
        way = f"backup restore {name}" if backup_sets(state, [name]) else load
        remedy = f"stack {way}, or start empty: stack volume use {name} NODE"
        yield finding("error", "volumes", home, text, remedy)


def restored_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the volumes that are in doubt, and the one-shot services that were interrupted."""
    missing = [node for node in unreported_nodes(state) if node.status.state == "down"]
    for name in (name for group in storage_map(state).groups for name in group.volumes):
        if (doubt := doubt_about(state, name)) and not doubt.is_brief:
            yield finding("error", "volumes", None, doubt.problem, doubt.remedy)
    if missing and storage_map(state).groups:
        text = "no service starts on a new volume until all nodes of the backup have reported"
        yield finding("warning", "volumes", None, text, way_to_reports(state, missing))
    yield from _interrupted(state)


def _interrupted(state: ClusterState) -> Iterator[Finding]:
    """Yield the services without restarts whose last task was lost; it may have done its work."""
    for service in state.services:
        tasks = [] if service.spec.is_job or service.timetable else present_tasks(state, service)
        last = max(tasks, key=lambda task: task.meta.created_at, default=None)
        if last is None or policy_of(last).condition != "none" or ended_by_itself(last):
            continue
        if last.desired_state is TaskState.SHUTDOWN and not any(one.is_active for one in tasks):
            name = service.spec.name
            text = (
                f"service {name} was interrupted by a restore or the loss of its node, and its"
                " restart policy lets it run only once: services that wait for it do not start"
            )
            remedy = f"to run it again: stack service update --force {name}"
            yield finding("warning", "services", None, text, remedy)
