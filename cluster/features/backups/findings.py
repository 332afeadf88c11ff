"""Reports lost volumes, old or missing backups and failed restore tests to the doctor; pure.

It also reports what the restore of a cluster leaves to the user. `loss_findings` adds what the loss
of a node would cost.

A volume is *in doubt* if a restored cluster cannot know where its newest data is.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from cluster.features.backups.loss_findings import (
    MOST_NAMED,
    left_findings,
    loss_findings,
    plain_name,
)
from cluster.features.backups.rules.fitting_nodes import is_alone
from cluster.features.backups.rules.groups import (
    backed_up_names,
    desired_backups,
)
from cluster.features.backups.rules.health import (
    LATE,
    NO_ROOM_TO_UPLOAD,
    Health,
    OffsiteStatus,
    healths,
    offsite_statuses,
)
from cluster.features.backups.rules.held_moments import backup_before
from cluster.features.backups.rules.keepers import lack_of_nodes, targets
from cluster.features.backups.rules.lost_sources import source_of
from cluster.features.backups.rules.lost_volumes import CommonMoments, age_of
from cluster.features.backups.rules.offsite import PAUSED, saved_of
from cluster.features.backups.rules.pins import pins_of_backup
from cluster.features.backups.rules.restore_tests import LATE_NS, next_restore_test
from cluster.features.backups.rules.retention import room_warnings
from cluster.features.backups.rules.shrinking import (
    VolumeWarning,
    offsite_shrink_warning,
    restore_advice,
    shrink_warning,
)
from cluster.features.backups.stale_findings import stale_findings
from cluster.locality.homes import homes_of
from cluster.locality.renewal import is_renewable
from cluster.locality.restored import doubt_about, unreported_nodes, way_to_reports
from cluster.locality.storage import storage_map
from cluster.locality.vanished import may_begin_empty
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Code, Finding, Severity, finding
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import CLUSTER
from cluster.model.volumes.volume import LINK_PORT
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.restart_policy import ended_by_itself, policy_of
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import ID_CHARACTERS
from stack.engine_api.wording import name_some

_OFFSITE_SETBACK_NS: Final = 7 * 24 * 3600 * SECOND_NS
"""The state does not show whether a user has deleted a snapshot, so its warning ends by itself."""


def backup_findings(
    state: ClusterState, now: Timestamp, delay_of: Callable[..., str]
) -> Iterator[Finding]:
    """Yield what is wrong with the backups of all volumes.

    `delay_of` says what holds up the backup of a volume, as `Turns.backup_delay` does.
    """
    relayed: dict[NodeId, Node] = {}
    lacked_room = room_warnings(state, now)
    every = list(healths(state))
    yield from _without_other_node(state, [health for health in every if health.is_alone])
    for health in every:
        name = health.name
        trouble = health.trouble(now)
        if trouble and not health.is_alone:
            yield _trouble_finding(state, health, trouble, delay_of(name), now)
        if warning := shrink_warning(state, health.group, name):
            yield _of_warning(state, "volumes.shrunk", name, warning)
        if warning := lacked_room.get(name):
            yield _of_warning(state, "volumes.no-room", name, warning)
        relayed |= {kept.node.id: kept.node for kept in health.sets if kept.backups[0].is_relayed}
    for node in relayed.values():
        text = "backups of volumes reach this node through the leader"
        remedy = f"open TCP port {LINK_PORT} between all nodes"
        yield finding("warning", "volumes.relayed", node, text, remedy)
    on_nodes = backed_up_names(state)
    for status in offsite_statuses(state, now):
        warning = offsite_shrink_warning(state, status.name, status.saved, now)
        if warning is not None and status.name not in on_nodes:
            yield _of_warning(state, "volumes.shrunk", status.name, warning)
        is_repetition = status.reason == PAUSED and status.name != CLUSTER  # one finding says so
        if status.trouble and not is_repetition:
            yield _offsite_finding(status, delay_of(status.name, is_offsite=True), now)
    yield from _setback_findings(state, now)
    yield from stale_findings(state, now)


def restore_test_findings(
    state: ClusterState, now: Timestamp, delay_of: Callable[[str], str]
) -> Iterator[Finding]:
    """Yield the volumes whose last restore test has failed, or whose next one is overdue.

    `delay_of` says what holds up the test of a volume, as `Turns.test_delay` does.
    """
    for name, desired in desired_backups(state).items():
        home = homes_of(state).get(name)
        if home is None:
            continue
        last = home.restore_test
        due_at = next_restore_test(state, name, desired, now)
        severity: Severity
        if last is not None and last.error:
            severity = "error"
            cause = f"its restore test of {time_text(last.at)} failed: {last.error}"
            remedy = f"fix the cause, then: stack backup verify {name}"
        elif 0 < due_at < now - LATE_NS:
            severity = "warning"
            cause = f"its restore test of {time_text(due_at)} has not taken place"
            remedy = delay_of(name) or f"see why: stack backup verify {name}"
        else:
            continue
        text = f"volume {name}: {cause}"
        found = finding(severity, "volumes.test", home, text, remedy)
        yield found.about(volumes=[name], cause=cause)


def _of_warning(state: ClusterState, code: Code, name: str, warning: VolumeWarning) -> Finding:
    text = f"volume {name} {warning.problem}"
    found = finding("warning", code, homes_of(state)[name], text, warning.remedy)
    return found.about(volumes=[name])


def _trouble_finding(
    state: ClusterState, health: Health, trouble: str, delay: str, now: Timestamp
) -> Finding:
    """Describe the trouble with a volume's backups on nodes.

    It is an error if even the newest backup is too old, or if there is none and a run has failed.
    A lack of room is one at once, as it does not end by itself.
    """
    text = trouble
    source = state.node(health.home.node_id)
    uses_own_node = health.own_sets or health.group.members[health.name].policy.before_deploy
    if uses_own_node and not health.sets and source and is_alone(state, health.group, source):
        return _alone_finding(health, text, source)
    if health.sets:
        newest = health.sets[0]
        age = age_of(newest.taken_at, now).text
        which = "newest with them" if health.is_partial else "newest"
        text += f": the {which} is {age} old, on {newest.node.shown_name}"
        is_error = health.lacks_room or now - newest.taken_at > health.max_age_ns
    else:
        is_error = bool(health.home.backup_error)
    severity: Severity = "error" if is_error else "warning"
    return _of_backups(severity, health, text, _remedy(state, health, delay))


def _of_backups(severity: Severity, health: Health, text: str, remedy: str) -> Finding:
    """Return the one finding about a volume's backups on nodes; `text` follows its name."""
    cause = f"{text}: {remedy}"
    text = f"volume {health.name} {text}"
    found = finding(severity, "volumes.backups", health.home, text, remedy)
    keepers = [kept.node.shown_name for kept in health.sets[:1]]
    return found.about(volumes=[health.name], nodes=keepers, cause=cause)


def _without_other_node(state: ClusterState, alone: Sequence[Health]) -> Iterator[Finding]:
    """Describe the volumes of the default that are backed up neither on a node nor off-site."""
    bare = [health for health in alone if not health.group.members[health.name].policy.offsite]
    if bare and len(state.nodes) == 1:  # as under Compose, and so no fault
        names = name_some((plain_name(state, health.name) for health in bare), MOST_NAMED)
        text = f"no backup would survive the loss of this node: {names}"
        remedy = "add a node, or set a destination with `stack backup offsite set`"
        found = finding("note", "volumes.one-node", None, text, remedy)
        yield found.about(volumes=[one.name for one in bare])
        return
    for health in bare:
        text = "has no backup, as no other node may keep one"
        remedy = (
            "default backups go to a node that meets the service's constraints, and only to a"
            " manager if those name one host: add such a node, set a destination with"
            " `stack backup offsite set`, or write `backups: 1` or `backups: 0` in its x-stack"
        )
        yield _of_backups("warning", health, text, remedy)


def _alone_finding(health: Health, text: str, source: Node) -> Finding:
    """Describe a volume whose backups no other node could keep; off-site ones make up for that."""
    remedy = "add a node that meets the service's constraints"
    severity: Severity = "note"
    if not health.group.members[health.name].policy.offsite:
        remedy += ", or add `offsite: true` to the volume's x-stack"
        severity = "error"
    text += f": no backup on a node would survive the loss of {source.shown_name}"
    return _of_backups(severity, health, text, remedy)


def _remedy(state: ClusterState, health: Health, delay: str) -> str:
    """Return why a volume lacks backups on nodes, or else general advice."""
    error = health.home.backup_error or health.gap
    source = state.node(health.home.node_id)
    if source is not None:
        possible = len(targets(state, health.group, source))
        if possible < health.group.backups:
            return error or lack_of_nodes(health.group, possible)
    if error or delay:
        return "; ".join(filter(None, (error, delay)))
    if health.group.is_default:
        return "wait until its node is ready and a backup has arrived, or raise `stack backup rate`"
    return (
        "wait until its node is ready and a backup has arrived; for a large volume raise"
        " x-stack.every, or `stack backup rate`"
    )


def _offsite_finding(status: OffsiteStatus, delay: str, now: Timestamp) -> Finding:
    is_too_old = now - status.saved.at > status.max_age_ns
    is_error = (is_too_old and status.reason != PAUSED) or status.trouble == NO_ROOM_TO_UPLOAD
    severity: Severity = "error" if is_error else "warning"
    if status.reason == LATE:
        remedy = delay or "wait for it, or raise x-stack.every"
    else:
        remedy = "; ".join(filter(None, (status.reason, delay))) or "wait until it has arrived"
    if status.name == CLUSTER:
        return finding(severity, "volumes.state", None, f"the cluster {status.trouble}", remedy)
    text = f"volume {status.name} {status.trouble}"
    found = finding(severity, "volumes.offsite", None, text, remedy)
    return found.about(volumes=[status.name], cause=f"{status.trouble}: {remedy}")


def _setback_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the volumes whose data lacks what an earlier backup has, as long as that is kept."""
    for name, home in homes_of(state).items():
        for setback in home.setbacks:
            backup = backup_before(state, name, setback)
            is_only_offsite = setback.last_snapshot_at and not setback.last_backup_at
            if backup is not None:
                which = f"--stale {name}"
                if pins_of_backup(state, backup):  # --stale would leave it
                    which = f"{name} --id {backup.id[:ID_CHARACTERS]}"
                remedy = (
                    f"{restore_advice(state, backup)}; if the present data is right:"
                    f" `stack backup rm {which}`"
                )
            elif is_only_offsite and now - setback.at < _OFFSITE_SETBACK_NS:
                remedy = (
                    "if data was lost, restore the snapshot of"
                    f" {time_text(setback.last_snapshot_at)}:"
                    f" `stack backup offsite snapshots {name}`"
                )
            else:
                continue
            event = "has gone back in time, as if its disk was put back to a snapshot"
            if setback.is_other_directory:
                event = "has got another directory"
            text = (
                f"volume {name} {event}: its last backup before {time_text(setback.at)} may have"
                " newer data, and is kept"
            )
            # Nothing ends the finding of a snapshot early, and a new disk is often meant.
            may_be_meant = setback.is_other_directory and saved_of(state, name).size_bytes
            severity: Severity = "note" if backup is None and may_be_meant else "warning"
            found = finding(severity, "volumes.setback", home, text, remedy)
            yield found.about(volumes=[name], key=f"{name} {setback.at}")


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
    known: CommonMoments = {}
    for name, home in homes_of(state).items():
        node = state.node(home.node_id)
        if name not in needed or home.may_create or home.is_awaited or doubt_about(state, name):
            continue
        if node is None:
            cause = "was on this node, which was removed from the cluster"
        elif may_begin_empty(state, name, home):
            continue
        elif node.volumes is not None and all(volume.name != name for volume in node.volumes):
            cause = "is missing, and its services wait for it"
        else:
            continue
        if source_of(state, name, known) is not None:
            continue  # `offers` has one finding for all such volumes of a stack
        load = f"stack volume load {name} -i FILE --node NODE"
        remedy = f"{load}, or start empty: stack volume use {name} NODE"
        text = f"volume {name} {cause}"
        found = finding("error", "volumes.missing", home, text, remedy)
        yield found.about(volumes=[name], cause=cause)


def restored_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the volumes that are in doubt, and the one-shot services that were interrupted."""
    missing = [node for node in unreported_nodes(state) if node.status.state == "down"]
    for name in (name for group in storage_map(state).groups for name in group.volumes):
        doubt = doubt_about(state, name)
        if doubt and not doubt.is_brief:
            found = finding("error", "volumes.in-doubt", None, doubt.problem, doubt.remedy)
            yield found.about(volumes=[name])
    if missing and storage_map(state).groups:
        text = "no service starts on a new volume until all nodes of the backup have reported"
        yield finding("warning", "volumes.unreported", None, text, way_to_reports(state, missing))
    yield from _interrupted(state)


def _interrupted(state: ClusterState) -> Iterator[Finding]:
    """Yield the services without restarts whose last task was lost; it may have done its work."""
    for service in state.services:
        if service.spec.is_job or service.timetable:
            continue
        tasks = present_tasks(state, service)
        last = max(tasks, key=lambda task: task.meta.created_at, default=None)
        if last is None or policy_of(last).condition != "none" or ended_by_itself(last):
            continue
        if last.desired_state is TaskState.SHUTDOWN and not any(task.is_active for task in tasks):
            name = service.spec.name
            text = (
                f"service {name} was interrupted by a restore or the loss of its node, and its"
                " restart policy lets it run only once: services that wait for it do not start"
            )
            remedy = f"to run it again: stack service update --force {name}"
            found = finding("warning", "services.interrupted", None, text, remedy)
            yield found.about(services=[name])
