"""Decides what is backed up before a deployment, and whether that deployment is a retry.

The client names the volumes that have `before_deploy`, and the managers add those that it cannot
know: anonymous ones, and those with the default policy. `leader.release_backups` makes the backups.
A *pin* keeps them for the revision that the deployment leaves (`pins`).
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.stack_revisions import services_of_stack
from cluster.conditions.condition import is_done
from cluster.errors import FailedPrecondition
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.default_policy import undecided_in, with_data_to_keep
from cluster.features.backups.rules.groups import BackupGroup, group_of, groups_of, volumes_in
from cluster.features.backups.rules.health import backed_up_group, with_data
from cluster.features.backups.rules.lost_volumes import users_of
from cluster.locality.homes import home_node, homes_of
from cluster.locality.storage import StorageMap, storage_map, uses_of
from cluster.model.ids import ServiceId
from cluster.model.meta import Meta
from cluster.model.services.service import Service
from cluster.model.stack import StackRevision, archived_name, stack_of
from cluster.model.tasks.anonymous_volumes import with_anonymous
from cluster.model.tasks.task_work import has_worked
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.backup_pin import BackupPin
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.scheduled_services import is_scheduled
from cluster.orchestrator.update_failures import is_rollback
from cluster.store.backup_pins import pins_in
from cluster.store.reached_release import has_reached
from cluster.store.state import ClusterState

STEADY_NS: Final = 10 * 60 * SECOND_NS
"""A deployment has succeeded once its services have run for this long without a new task. A failure
after that time is not blamed on it."""

NO_BACKUP: Final = "warning: deploying without a backup of {names}: {reason}"


class ReleaseVolumes(NamedTuple):
    """The groups to back up before a deployment, which may go on without the `optional` volumes."""

    groups: Sequence[BackupGroup]
    optional: tuple[str, ...] = ()


def volumes_named(state: ClusterState, stack: str, sources: Sequence[str]) -> list[str]:
    """Return the volumes that mounts with these sources stand for; a template names several."""
    storages = storage_map(state)
    found: dict[str, set[str]] = {source: set() for source in sources}
    for service in services_of_stack(state, stack):
        uses = (use for slot in storages.slots_of(service) for use in uses_of(service, slot))
        for use in uses:
            if use.storage.kind == "volume" and use.mount.source in found:
                found[use.mount.source].add(use.storage.name)
    return sorted({name for source, names in found.items() for name in names or (source,)})


def protected_by_defaults(state: ClusterState, stack: str) -> list[str]:
    """Return the volumes with `before_deploy` in groups that have only anonymous ones."""
    own = (group for group in groups_of(state) if group.stack == stack and group.backups)
    unnamed = (
        one for one in own if one.members.keys() <= anonymous_with(state, one.names[0]).keys()
    )
    members = (member for group in unnamed for member in group.members.items())
    return [name for name, one in members if one.policy.before_deploy and not one.is_default]


def default_volumes(state: ClusterState, stack: str) -> list[str]:
    """Return a stack's volumes that have data and the default policy, also if it is removed."""
    if not services_of_stack(state, stack):
        return [name for name in _left_without_policy(state, stack) if has_data(state, name)]
    groups = (with_data(state, group) for group in groups_of(state) if group.backups)
    members = (member for group in groups for member in group.members.items())
    own = (name for name, one in members if one.is_default and _is_of(one.service, stack))
    return [name for name in own if has_data(state, name)]


def _is_of(service: Service, stack: str) -> bool:
    return stack_of(service.spec.labels) == stack


def _left_without_policy(state: ClusterState, stack: str) -> list[str]:
    """Return the volumes that had the default policy in the last revision of a removed stack."""
    revisions = state.revisions_of(archived_name(stack))
    if state.cluster is None or not revisions or not has_reached(state, "0.8.0"):
        return []
    services = []
    for spec in revisions[-1].services:
        service = Service(id=ServiceId(spec.name), meta=Meta(), spec=spec, spec_version=1)
        service = replace(service, follows_storage=True, shares_storage=True)
        services.append(with_anonymous(service, state.cluster.anonymous_volumes))
    storage = StorageMap(services)
    return sorted(with_data_to_keep(state, storage, undecided_in(services, storage)))


def has_run_images(state: ClusterState, stack: str, images: Collection[str]) -> bool:
    """Whether a removed stack has last run with all these images, so that they are no release."""
    last = state.revisions_of(archived_name(stack))[-1:]
    return {spec.image for revision in last for spec in revision.services}.issuperset(images)


def left_by_stack(state: ClusterState, stack: str, named: Sequence[str]) -> list[str]:
    """Return the volumes to back up before a stack without services is deployed.

    They are those of the `named` volumes that a removed stack has left, and its anonymous volumes
    that have had backups by a policy of their own. A new stack has none.
    """
    if state.cluster is None:
        return []
    anonymous = [
        name for name, one in state.cluster.anonymous_volumes.items() if one.stack == stack
    ]
    anonymous = sorted(set(anonymous).difference(_left_without_policy(state, stack)))
    found = {name for name in (*named, *anonymous) if state.nodes.count("copy", name)}
    if state.revisions_of(archived_name(stack)):
        found.update(named)
    return sorted(name for name in found if has_data(state, name))


def has_data(state: ClusterState, name: str) -> bool:
    """Whether a volume may have data. It has none until a task has started with it."""
    if any(node.has_volume(name) for node in state.nodes):
        return True
    if name not in homes_of(state):
        return False
    node = home_node(state, name)
    if node is None or node.status.state != "ready":
        return True
    return any(task.is_wanted and has_worked(task) for task in users_of(state, node, [name]))


def release_volumes(
    state: ClusterState, required: Collection[str], optional: Collection[str]
) -> ReleaseVolumes:
    """Return the groups of volumes; those with a policy of their own follow a `required` one.

    Raises:
        FailedPrecondition: no deployed service asks for backups of one of the volumes.
    """
    strict = set(required)
    for group in _groups_to_back_up(state, required):
        strict.update(name for name, desired in group.members.items() if not desired.is_default)
    groups = _groups_to_back_up(state, (*required, *optional))
    return ReleaseVolumes(groups, tuple(name for name in volumes_in(groups) if name not in strict))


def _groups_to_back_up(state: ClusterState, names: Iterable[str]) -> list[BackupGroup]:
    groups = {}
    for name in names:
        deployed = group_of(state, name)
        if deployed is None or not deployed.backups:
            raise FailedPrecondition(
                f"volume {name} has data, but no deployed service asks for its backups yet"
            )
        group = backed_up_group(state, name)
        groups[group.names] = group
    return list(groups.values())


def revision_pins(state: ClusterState, stack: str) -> Iterator[tuple[StackRevision, BackupPin]]:
    """Yield the pins of a stack's kept revisions, each after its revision, the newest first."""
    revisions = {revision.id: revision for revision in state.revisions_of(stack)}
    for pin in reversed(pins_in(state)):
        if pin.revision_id in revisions:
            yield revisions[pin.revision_id], pin


def is_retry(state: ClusterState, stack: str) -> bool:
    """Whether the last deployment that began with a backup has not succeeded since.

    That deployment is unfinished, or it was rolled back without its data. Once it has succeeded,
    the health of its services no longer matters.
    """
    pinned = list(revision_pins(state, stack))
    first_attempts = (found for found in pinned if found[1].occasion != "retry")
    revision, pin = next(first_attempts, (None, None))
    if revision is None or pin is None or pin.occasion == "rollback":
        return False
    present = state.revisions_of(stack)[-1]
    if present.id != revision.id and present.is_same_as(revision):
        return True
    _, last_attempt = pinned[0]
    if last_attempt.has_succeeded:
        return False
    return any(_is_unfinished(state, service) for service in _changed_since(state, pin))


def newly_succeeded(state: ClusterState, now: Timestamp) -> Iterator[BackupPin]:
    """Yield the pins whose deployment has succeeded, and that do not record this yet."""
    for stack in sorted({pin.stack for pin in pins_in(state) if pin.revision_id}):
        left, pin = next(revision_pins(state, stack), (None, None))
        if left is None or pin is None or pin.has_succeeded or pin.occasion == "rollback":
            continue
        # Only a revision shows that the deployment was sent: a cron run updates its service too.
        deployed = [one for one in state.revisions_of(stack) if one.number > left.number]
        if not deployed or now - deployed[-1].meta.created_at < STEADY_NS:
            continue
        specs = (spec for revision in deployed for spec in revision.services)
        meant_to_run = {spec.name for spec in specs if not spec.is_stopped}
        changed = (one for one in _changed_since(state, pin) if one.spec.name in meant_to_run)
        is_steady = all(_is_steady(state, service, now) for service in changed)
        if is_steady and not is_retry(state, stack):
            yield pin


def _changed_since(state: ClusterState, pin: BackupPin) -> list[Service]:
    services = services_of_stack(state, pin.stack)
    return [service for service in services if service.meta.updated_at > pin.made_at]


def _is_steady(state: ClusterState, service: Service, now: Timestamp) -> bool:
    """Whether a service has not changed and has started no task for `STEADY_NS`."""
    if is_scheduled(state, service):
        return True
    if service.spec.is_stopped:  # perhaps because it has failed
        return False
    starts = [task.running_since for task in present_tasks(state, service)]
    return now - max([service.meta.updated_at, *starts]) >= STEADY_NS


def _is_unfinished(state: ClusterState, service: Service) -> bool:
    return is_rollback(service.update_status) or not is_done(state, service)
