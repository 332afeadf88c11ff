"""Plans a rollback with data: the revision, its backups, and the services that must stop.

`leader.rollbacks` carries it out.

A stored state may have an *interrupted* rollback, which a client of 0.6.0 or 0.7.0 has led step by
step. Its services may be stopped, and its data partly restored. The next rollback with data takes
its record over, and only the decision ends that record. So a failure starts no service on such
data, and deployments stay refused.

A *pin* keeps the backups of a revision (`pins`). A volume's *home* is the node with its data.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, Literal, NamedTuple

from msgspec.structs import replace

from cluster.commands.deployments.leases import held_lease
from cluster.commands.deployments.rollbacks import find_revision, was_removed
from cluster.commands.stack_revisions import (
    has_services,
    record_revision,
    services_of_stack,
    stack_object,
)
from cluster.errors import RUN_AGAIN, FailedPrecondition, NotFound, Unavailable
from cluster.features.backups.rules import resting
from cluster.features.backups.rules.deployments import (
    has_data,
    revision_pins,
    volumes_named,
)
from cluster.features.backups.rules.groups import (
    below_dumps,
    restoring_service,
)
from cluster.features.backups.rules.pins import (
    complete_pin,
    find_pin,
    pin_volumes,
)
from cluster.features.backups.rules.restore_plan import DataSource, OnNode, RestorePart, RestorePlan
from cluster.features.volumes.directory_rules import about_directories
from cluster.features.volumes.rules import reported_labels
from cluster.locality.homes import check_free, home_node, homes_of
from cluster.locality.renewal import is_renewable
from cluster.locality.restored import check_certain
from cluster.model.ids import NewId
from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.services.service import Service
from cluster.model.spec_struct import Labels
from cluster.model.stack import StackRevision
from cluster.model.tasks.volume_mounts import mounts_of, volumes_of_service
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.backup_pin import RESTING_PREFIX, BackupPin, DataRollback
from cluster.model.volumes.mount_policy import policy_of
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.backup_pins import data_rollback_of, pinned_backups
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.anonymous_volumes import is_anonymous
from stack.engine_api.backup_policy import data_rollback_command

_ONE_RELEASE_NS: Final = 24 * 3600 * SECOND_NS
"""A retry within this time belongs to its first attempt. A later one may be another release."""

_MOST_LOST_UNNAMED_NS: Final = 24 * 3600 * SECOND_NS
"""A rollback gives up the writes of a longer time only if the user names its revision."""

UndoState = Literal["needed", "made", "impossible"]
"""The state of the backup with which a rollback can be undone."""


class Target(NamedTuple):
    """The revision that a stack returns to, and the pin of its backups."""

    revision: StackRevision
    pin: BackupPin


def choose_target(state: ClusterState, stack: str, number: int, now: Timestamp) -> Target:
    """Return the revision with this number and its backups.

    The number 0 stands for the revision of an unfinished rollback, or else for the one from before
    the first attempt of the last deployment that began with a backup.

    Raises:
        ClusterError: there is no such backup, or it is not clear which one is meant.
    """
    if was_removed(state, stack):
        raise FailedPrecondition(
            f"stack {stack} was removed", f"bring it back with `stack rollback {stack}` first"
        )
    found = [Target(*pinned) for pinned in revision_pins(state, stack)]
    if number:
        revision = find_revision(state, stack, number)
        found = [target for target in found if target.revision.id == revision.id]
    begun = data_rollback_of(state, stack)
    target = next((one for one in found if begun is not None and one.pin.id == begun.pin_id), None)
    if target is None and not number:
        found = [one for one in found if not _was_given_up(one.pin)]
    if not found:
        subject = f"revision {number} of stack {stack}" if number else f"stack {stack}"
        raise NotFound(
            f"{subject} has no backup from before a deployment: `stack history {stack}` lists such"
            " backups, and `stack deploy` makes one before a new image or a job"
        )
    if target is None:
        newest = found[0]
        target = next((one for one in found if one.pin.occasion != "retry"), newest)
        if not number:
            _check_is_meant(target, newest)
            _check_passes_no_release(state, target)
    if not number:
        _check_is_recent(target, now)
    return target


def _was_given_up(pin: BackupPin) -> bool:
    """Whether a pin was made to undo a rollback that then replaced no data."""
    return pin.occasion == "rollback" and not pin.has_succeeded


def _check_is_meant(first: Target, newest: Target) -> None:
    """Refuse to guess a revision where a wrong guess would lose much, or undo a rollback."""
    stack = first.revision.stack
    command = data_rollback_command(stack, first.revision.number)
    if first.pin.occasion == "rollback":
        raise FailedPrecondition(
            f"stack {stack} was already rolled back with its data: name a revision of"
            f" `stack history {stack}`; `{command}` undoes that rollback"
        )
    if newest.pin.made_at - first.pin.made_at > _ONE_RELEASE_NS:
        later = data_rollback_command(stack, newest.revision.number)
        raise FailedPrecondition(
            f"name a revision: `{command}` returns to {time_text(first.pin.made_at)}, and"
            f" `{later}` to {time_text(newest.pin.made_at)}"
        )
    if first.pin.occasion == "retry":
        raise FailedPrecondition(
            f"name a revision, as no backup is known to be from just before the last release:"
            f" `{command}` returns to {time_text(first.pin.made_at)}"
        )


def _check_passes_no_release(state: ClusterState, target: Target) -> None:
    """Refuse to choose a backup for the user if a later release began without one."""
    stack = target.revision.stack
    number = target.revision.number
    last_pinned = max(revision.number for revision, _ in revision_pins(state, stack))
    since = [one.services for one in state.revisions_of(stack) if one.number > number]
    left = [one for one in state.revisions_of(stack) if one.number >= number]
    present = tuple(service.spec for service in services_of_stack(state, stack))
    known: set[str] = set()  # a return to an earlier image is no release
    for revision, following in zip(left, (*since, present), strict=True):
        known.update(spec.image for spec in revision.services)
        new = [spec.name for spec in following if spec.image not in known]
        if new and revision.number > last_pinned:  # the pins of earlier retries may be gone
            raise FailedPrecondition(
                f"name a revision, as {new[0]} got a new image after revision {revision.number}"
                f" without a backup: `{data_rollback_command(stack, number)}` also undoes the"
                f" release before that, and gives up all since {time_text(target.pin.made_at)}"
            )


def check_is_whole(state: ClusterState, target: Target) -> None:
    """Refuse a rollback that would leave a volume as it is whose backup was asked for.

    That is one with `before_deploy`, or a default one that the deployment has gone on without. A
    volume that the revision does not mount does not count. The user has accepted the lack already
    if the rollback has begun, or undoes another one.
    """
    stack = target.revision.stack
    begun = data_rollback_of(state, stack)
    if target.pin.occasion == "rollback" or (begun is not None and begun.pin_id == target.pin.id):
        return
    then = [mount for spec in target.revision.services for mount in mounts_of(spec.task_template)]
    now = [
        mount
        for one in services_of_stack(state, stack)
        for mount in mounts_of(one.spec.task_template)
    ]
    protected = {mount.source for mount in (*then, *now) if policy_of(mount).before_deploy}
    names = volumes_named(state, stack, sorted(protected & {mount.source for mount in then}))
    names = sorted({*names, *target.pin.optional})
    left = (name for name in names if name not in target.pin.moments and has_data(state, name))
    if lacking := [name for name in left if not is_renewable(state, name)]:
        command = data_rollback_command(stack, target.revision.number)
        raise FailedPrecondition(
            f"revision {target.revision.number} has no backup of {', '.join(lacking)}, so nothing"
            f" was stopped: `{command} --partial` leaves that data as it is"
        )


def _check_is_recent(target: Target, now: Timestamp) -> None:
    """Refuse to choose an old backup for the user, even to finish an interrupted rollback."""
    if now - target.pin.made_at > _MOST_LOST_UNNAMED_NS:
        command = data_rollback_command(target.revision.stack, target.revision.number)
        raise FailedPrecondition(
            f"name a revision, as the backup is more than a day old: `{command}` gives up all that"
            f" was written since {time_text(target.pin.made_at)}"
        )


def plan_revision(state: ClusterState, target: Target) -> RestorePlan:
    """Plan to restore the data with which a revision of a stack has last run.

    Raises:
        ClusterError: as `parts_of`.
    """
    services = {spec.name for spec in target.revision.services}
    parts = []
    for part in parts_of(state, target.pin):
        reader = restoring_service(state, part.volume)
        # If the rollback removes that service, another one must read a dump.
        parts.append(part._replace(dump_reader=reader if reader in services else ""))
    # An undo of the restore alone would give the new data to the old images.
    return RestorePlan(parts, advises_undo=False)


def parts_of(state: ClusterState, pin: BackupPin) -> list[RestorePart]:
    """Return the data of a pin as it is restored, each backup from the best node that has it.

    Raises:
        ClusterError: one of the volumes cannot be restored now.
    """
    parts = []
    for name, moment in sorted(pin.moments.items()):
        check_free(state, name)
        check_certain(state, name)
        aside = resting.aside_of(state, pin, name)
        source: DataSource
        if aside is not None and not resting.is_backed_up(state, pin, name):
            source = aside
            labels = reported_labels(state, name)
        else:
            source = OnNode(*_best_copy(state, pin, name))
            labels = source.backup.labels
        parts.append(RestorePart(name, _home_for(state, pin, name, labels), labels, source, moment))
    return parts


def _best_copy(state: ClusterState, pin: BackupPin, name: str) -> tuple[Node, VolumeBackup]:
    """Return an intact backup of a volume on a ready node, if possible on the volume's own."""
    subject = f"the backup of volume {name} from {time_text(pin.moments[name])}"
    copies = pinned_backups(state, pin, name)
    intact = [(node, backup) for node, backup in copies if not backup.is_damaged]
    if not intact:
        fate = "is damaged" if copies else "is on no node"
        raise FailedPrecondition(f"{subject} {fate}: `stack backup ls {name}` lists the others")
    ready = [(node, backup) for node, backup in intact if node.status.state == "ready"]
    if not ready:
        keeper, _ = intact[0]
        raise Unavailable(f"{subject} is on {keeper.shown_name}, which is {keeper.status.state}")
    home = home_node(state, name)
    return min(ready, key=lambda copy: home is None or copy[0].id != home.id)


def _home_for(state: ClusterState, pin: BackupPin, name: str, labels: Labels) -> Node:
    """Return the node that gets a backup; a discarded anonymous volume follows its group."""
    candidates = [name]
    if is_anonymous(name, labels):
        candidates += (other for other, at in pin.moments.items() if at == pin.moments[name])
    homes = (home_node(state, one) for one in candidates if one in homes_of(state))
    node = next(homes, None)
    if node is None or node.status.state != "ready":
        raise FailedPrecondition(
            f"volume {name} is on no node that is ready",
            f"wait for its node, or run `stack backup restore {name}` first",
        )
    return node


def consequences(state: ClusterState, stack: str, target: Target, now: Timestamp) -> list[str]:
    """Return what a user must know before a rollback with data, a sentence each.

    Raises:
        ClusterError: as `parts_of`.
    """
    parts = parts_of(state, target.pin)
    number = target.revision.number
    sentences = [
        f"Stack {stack} stops while its data is replaced, and returns to revision {number}."
    ]
    by_moment = defaultdict[Timestamp, list[str]](list)
    for part in parts:
        by_moment[part.taken_at].append(part.volume)
    sentences += [
        f"What was written to {', '.join(names)} between {time_text(moment)} and now"
        f" ({time_text(now)}) is lost."
        for moment, names in by_moment.items()
    ]
    dumps = [part.volume for part in parts if part.is_dump]
    replaced = {*target.pin.moments, *below_dumps(state, dumps)}
    services = services_of_stack(state, stack)
    mounted = {name for service in services for name in volumes_of_service(service)}
    sentences += [
        f"Volume {name} has no backup from that time, and is unchanged."
        for name in sorted(mounted - replaced)
        if not is_renewable(state, name)
    ]
    return sentences + about_directories(state, RestorePlan(parts).targets)


def interrupted_rollback(state: ClusterState, stack: str) -> DataRollback | None:
    """Return the rollback that a client has led and not finished."""
    begun = data_rollback_of(state, stack)
    return None if begun is None or begun.is_of_leader else begun


def undo_state(state: ClusterState, stack: str, target: Target) -> UndoState:
    """Return whether the data that a rollback replaces still has to be backed up.

    Once an interrupted rollback has begun to restore, a backup would be of partly restored data.
    That holds until a service is started or changed.
    """
    begun = interrupted_rollback(state, stack)
    if begun is None or not begun.restore_version:
        return "needed"
    if any(one.spec_version > begun.restore_version for one in services_of_stack(state, stack)):
        return "needed"
    undo = find_pin(state, begun.undo_pin_id)
    if undo is None or not undo.revision_id:
        return "impossible"
    replaced = target.pin.moments.keys() & homes_of(state).keys()
    return "made" if undo.moments.keys() >= replaced else "impossible"


def services_to_stop(state: ClusterState, stack: str) -> list[Service]:
    """Return the services that run, or may begin to. A job that has ended is left alone."""
    return [
        service for service in services_of_stack(state, stack) if not _has_ended(state, service)
    ]


def _has_ended(state: ClusterState, service: Service) -> bool:
    """Whether all tasks of a service's present spec have ended, and no schedule starts others."""
    tasks = state.tasks_of_service(service.id)
    has_run = any(task.spec_version == service.spec_version for task in tasks)
    is_over = all(task.status.state.is_terminal for task in tasks)
    return has_run and is_over and service.timetable is None


def revision_to_leave(tx: Transaction, stack: str, new_id: NewId) -> StackRevision:
    """Record the present state of a stack for a rollback, and return that revision.

    An interrupted rollback has recorded it already, and a newer revision would end its record.
    """
    if has_services(tx.state, stack) and interrupted_rollback(tx.state, stack) is None:
        record_revision(tx, stack, new_id, message="as it was found", author="")
    if revisions := tx.state.revisions_of(stack):
        return revisions[-1]
    raise Unavailable(f"stack {stack} has changed during the rollback", RUN_AGAIN)


def begin_on_leader(tx: Transaction, left: StackRevision, target: Target, new_id: NewId) -> None:
    """Store that the leader stops a stack for a rollback; no watched deployment goes on.

    Raises:
        Unavailable: the stack no longer has the revision `left`, or has another rollback.
    """
    name = left.stack
    is_changed = revision_to_leave(tx, name, new_id).id != left.id
    begun = DataRollback(left_revision=left.number, pin_id=target.pin.id, undo_pin_id="")
    if interrupted := interrupted_rollback(tx.state, name):
        begun = replace(interrupted, pin_id=target.pin.id)
    if is_changed or data_rollback_of(tx.state, name) not in (None, interrupted, begun):
        raise Unavailable(f"stack {name} has changed during the rollback", RUN_AGAIN)
    tx.update(replace(stack_object(tx, name, new_id), rollout=None, data_rollback=begun))


def pin_former_data(
    tx: Transaction, left: StackRevision, names: Sequence[str], stamp: Timestamp, new_id: str
) -> None:
    """Pin the data that a rollback sets aside at `stamp`, for the revision that it leaves."""
    pin = BackupPin(
        id=RESTING_PREFIX + new_id,
        occasion="rollback",
        made_at=tx.now,
        until=tx.now,
        stack=left.stack,
        has_succeeded=True,
    )
    if names:
        pin_volumes(tx, pin, names, stamp)
        complete_pin(tx, pin.id, left.id)


def bar_automatic_return(tx: Transaction, stack: str) -> None:
    """Keep a failing update from bringing back the specs whose data a rollback has replaced."""
    for service in services_of_stack(tx.state, stack):
        config = service.spec.update_config
        if config is not None and config.failure_action == "rollback":
            tx.update(replace(service, previous_spec=None))


def interrupted_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the stacks that an interrupted rollback has left stopped, or with uncertain data."""
    for stack in state.stacks:
        begun = interrupted_rollback(state, stack.name)
        if begun is None or held_lease(stack, now) is not None:
            continue
        text = f"the rollback of stack {stack.name} with its data was interrupted"
        if begun.restore_version:
            text += ", and the data may be partly restored"
        remedy = (
            f"finish it with `{data_rollback_command(stack.name, 0)}`, or keep the data as it is"
            f" with `stack rollback {stack.name} {begun.left_revision}`"
        )
        yield finding("error", "volumes.rollback", None, text, remedy).about(stack=stack.name)
