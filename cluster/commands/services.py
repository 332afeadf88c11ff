"""Creates, updates, rolls back and removes services.

`service_validation` checks specs, and `cluster.allocator.ports` assigns published ports in the same
transaction. The orchestrator makes the tasks afterwards.
"""

import contextlib
from collections.abc import Collection
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.allocator.ports import Released, waiting_services, with_ports
from cluster.commands.files import with_references
from cluster.commands.guard.guard import note_losses, note_removal
from cluster.commands.guard.service_change import ServiceChange
from cluster.commands.images.data_images import remember_image
from cluster.commands.limited_ports import limit_warnings, limited_again, open_database_ports
from cluster.commands.lookup import find_service
from cluster.commands.service_names import name_from_id
from cluster.commands.service_validation import check_references, validate_service_spec
from cluster.commands.service_warnings import (
    failure_warnings,
    service_warnings,
    unapplied_warnings,
)
from cluster.commands.stack_revisions import archive_if_empty
from cluster.errors import ClusterError, FailedPrecondition, Unimplemented
from cluster.locality.claims import remember_paths
from cluster.locality.mount_conflicts import asked_by, other_options
from cluster.model.ids import NewId, ServiceId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.meta import Meta
from cluster.model.services.service import Service, ServiceSpec, UpdateStatus
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Stay
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.volumes.mount_policy import policy_of
from cluster.orchestrator import update_failures
from cluster.orchestrator.dependencies import dependents_among
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.volume_options import way_out

_SUFFIX_CHARACTERS: Final = 4  # random ones, after a generated name that is taken


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """Registry credentials that a client sent with a service's new spec.

    With `is_given` the service gets the credentials `given`. Otherwise it keeps its present
    credentials, or with `from_previous_spec` returns to those of its previous spec.
    """

    given: RegistryAuth | None = None
    is_given: bool = False
    from_previous_spec: bool = False


class Accepted(msgspec.Struct, frozen=True, kw_only=True):
    """A service that was created or updated, and warnings about its spec."""

    service_id: ServiceId
    warnings: tuple[str, ...] = ()


KEEP_CREDENTIALS = Credentials()


def create_service(
    tx: Transaction,
    spec: ServiceSpec,
    new_id: NewId,
    auth: RegistryAuth | None = None,
    released: Released | None = None,
    *,
    outgoing: Collection[str] = (),
    must_start: bool = False,
) -> Accepted:
    """Create a service, with a new name if the spec has none.

    `released` and `outgoing` are services that release ports now or later, as in `with_ports`.
    A setting with which no task can start is refused if `must_start`, and else a warning.

    Raises:
        InvalidArgument: an invalid member.
        NotFound: a network that does not exist.
        AlreadyExists: the name is taken.
        FailedPrecondition: no free port is left to assign, or a volume has other options.
        Unimplemented: a setting that is not supported.
    """
    before = tx.state
    service_id = ServiceId(new_id())
    if not spec.name:
        spec = replace(spec, name=_free_name(tx.state, new_id))
    spec = validate_service_spec(tx.state, spec, must_start=must_start)
    _check_volumes(tx.state, spec, None)
    tx.admit(spec, None if must_start else ())  # a deployment checks at its end
    service = Service(
        id=service_id,
        meta=Meta(),
        spec=spec,
        spec_version=tx.revision,
        registry_auth=auth,
        has_default_backups=gets_default_backups(tx.state, spec),
    )
    if spec.is_job:
        service = replace(service, job_began_at=tx.now)
    tx.create(with_ports(tx.state, service, released, outgoing))
    return _accepted(tx, before, service, is_deployed=must_start)


def update_service(
    tx: Transaction,
    service_text: str,
    version: int,
    spec: ServiceSpec,
    credentials: Credentials = KEEP_CREDENTIALS,
    released: Released | None = None,
    *,
    outgoing: Collection[str] = (),
    must_start: bool = False,
) -> Accepted:
    """Replace a service's spec and keep the old one for a rollback.

    A paused update continues, also if the spec is unchanged. `version` is the version that the user
    has read. `released`, `outgoing` and `must_start` are as for `create_service`.

    Raises:
        InvalidArgument: an invalid member.
        FailedPrecondition: the credentials of a previous spec are requested but there is none,
            or a volume has other options.
        NotFound: the service or a network does not exist.
        OutOfSequence: the service has changed since.
        Unimplemented: another name or mode, or a setting that is not supported.
    """
    before = tx.state
    service = find_service(tx.state, service_text)
    if spec.name != service.spec.name:
        raise Unimplemented("renaming services is not supported")
    spec = validate_service_spec(tx.state, spec, service.spec, must_start=must_start)
    if spec.mode_name != service.spec.mode_name:
        raise Unimplemented("service mode change is not allowed").at("Mode")
    _check_volumes(tx.state, spec, service.spec)
    tx.admit(spec, None if must_start else ())  # a deployment checks at its end
    auth = _auth_for(service, credentials)
    # An unchanged spec changes only the version: deploying a file twice keeps the previous spec.
    if spec != service.spec:
        service = with_ports(tx.state, with_next_spec(tx, service, spec), released, outgoing)
        service = _with_closed_way_back(tx.state, service)
    elif not update_failures.is_in_progress(service.update_status):
        # `docker service update NAME` resumes a paused update. The client waits for the tasks only
        # if it does not read the status of a finished update.
        service = replace(service, update_status=None)
    has_default = service.has_default_backups or not stack_of(spec.labels)
    service = replace(service, registry_auth=auth, has_default_backups=has_default)
    tx.update(service, expected_version=version)
    return _accepted(tx, before, service, is_deployed=must_start)


def gets_default_backups(state: ClusterState, spec: ServiceSpec) -> bool:
    """Whether a new service does: unless its stack may have a ``backups: 0`` without a record."""
    stack = stack_of(spec.labels)
    other = next(iter(state.services.each("stack", stack)), None) if stack else None
    return other is None or other.has_default_backups


def roll_back_service(tx: Transaction, service_text: str, version: int) -> Accepted:
    """Swap a service's spec with its previous one; a second rollback restores the first state.

    Tasks are replaced according to the rollback config; a job starts a new iteration.

    Raises:
        NotFound: the service, or a network of the previous spec, does not exist.
        FailedPrecondition: the service has no previous spec.
        InvalidArgument: a secret or config of the previous spec was removed, or another service has
            taken a port of it.
        OutOfSequence: the service has changed since.
    """
    before = tx.state
    service = find_service(tx.state, service_text)
    if service.previous_spec is None:
        raise FailedPrecondition(f"service {service.id} does not have a previous spec")
    check_references(tx.state, service.previous_spec)
    tx.admit(service.previous_spec)
    status = UpdateStatus(
        state="rollback_started",
        started_at=tx.now,
        since=tx.now,
        message="manually requested rollback",
    )
    auth = service.login_for(service.previous_spec, service.previous_registry_auth)
    spec = limited_again(tx.state, service.previous_spec, service.spec)
    service = with_ports(tx.state, with_spec(tx, service, spec))
    service = replace(service, registry_auth=auth)
    if not service.ends_by_itself:
        service = replace(service, update_status=status)
    tx.update(service, expected_version=version)
    return _accepted(tx, before, service, is_deployed=False, is_rollback=True)


def remove_service(tx: Transaction, service_text: str) -> ServiceId:
    """Remove a service, and set the desired state of its tasks to "remove".

    Doing both in one transaction lets a client remove the service's networks right after.

    Raises:
        NotFound: the service does not exist.
    """
    before = tx.state
    service = find_service(before, service_text)
    stack = stack_of(service.spec.labels)
    drop_service(tx, service)
    note_removal(tx, before, stack)
    hand_over_ports(tx, stack)
    archive_if_empty(tx, stack)
    return service.id


def drop_service(tx: Transaction, service: Service, dependents: tuple[ServiceId, ...] = ()) -> None:
    """Remove a service but keep its stack, even if no service is left in it.

    With `dependents`, its serving tasks keep running until the tasks of those services have ended.
    """
    remember_paths(tx, service)
    remember_image(tx, service)
    for task in tx.state.tasks_of_service(service.id):
        if dependents and task.is_serving:
            stay = Stay(dependents=dependents, virtual_ips=service.endpoint.virtual_ips)
            tx.update(replace(task, stay=stay))
        else:
            tx.update(replace(task, desired_state=TaskState.REMOVE))
    tx.delete(service)


def drop_services(tx: Transaction, services: Collection[Service]) -> None:
    """Remove services at once; the tasks of each serve on until those of its dependents have ended.

    `cluster.orchestrator.task_reaper` then stops the remaining tasks.
    """
    awaited = dependents_among(tx.state, services)
    for service in services:
        drop_service(tx, service, awaited.get(service.id, ()))


def hand_over_ports(tx: Transaction, stack: str) -> None:
    """Give services the ports that they have waited for and that are free now, without a gap."""
    for service in waiting_services(tx.state, stack):
        with contextlib.suppress(ClusterError):  # a service of another stack has the port
            if (changed := with_ports(tx.state, service)) != service:
                tx.update(changed)


def with_spec(tx: Transaction, service: Service, spec: ServiceSpec) -> Service:
    """Return the service with another valid spec; an update in progress ends.

    The service itself is not stored. But `remember_paths` may write to `tx`, to record the nodes of
    the paths that the service has used.
    """
    if spec != service.spec:
        remember_paths(tx, service, spec)
    changed = replace(
        service,
        spec=spec,
        previous_spec=service.lasting_spec,
        previous_registry_auth=service.registry_auth,
        spec_version=tx.revision,
        update_status=None,
    )
    if not spec.is_job or service.timetable is not None:
        return changed
    return replace(changed, job_iteration=service.job_iteration + 1, job_began_at=tx.now)


def with_next_spec(tx: Transaction, service: Service, spec: ServiceSpec) -> Service:
    """Return the service as `with_spec` does, but do not keep an intermediate spec as previous one.

    Docker's client deploys one file with many requests: each secret and config, then the service.
    Nobody wants to roll back to a state between them, such as a new certificate with the old key.
    """
    changed = with_spec(tx, service, spec)
    if not _is_intermediate(tx, service):
        return changed
    return replace(
        changed,
        previous_spec=service.previous_spec,
        previous_registry_auth=service.previous_registry_auth,
    )


def _with_closed_way_back(state: ClusterState, service: Service) -> Service:
    """Keep the orchestrator's rollback from opening a database's port that an update has closed."""
    previous = service.previous_spec
    if previous is None or not open_database_ports(state, previous):
        return service
    closed = limited_again(state, previous, service.spec)
    if open_database_ports(state, closed) == open_database_ports(state, previous):
        return service
    return replace(service, previous_spec=closed)


def _accepted(
    tx: Transaction,
    before: ClusterState,
    service: Service,
    *,
    is_deployed: bool,
    is_rollback: bool = False,
) -> Accepted:
    """Return the result of a change, with its warnings.

    With `is_deployed` the change is part of a stack's deployment. The guard is then not asked, as
    the deployment compares all its services at its end.
    """
    state = tx.state
    spec = service.spec
    former = before.service(service.id)
    of_ports = limit_warnings(state, spec, former.spec if former else None)
    warnings = (*of_ports, *service_warnings(state, spec))
    if not is_deployed:
        unapplied = unapplied_warnings(state, spec)
        warnings = (*failure_warnings(spec), *unapplied, *warnings)
        warnings = (*warnings, *_skipped_backups(before, spec))
        stack = stack_of((former.spec if former else spec).labels)
        change = ServiceChange(before, state, stack, (spec.name,), is_rollback=is_rollback)
        warnings = (*warnings, *note_losses(tx, change))
    return Accepted(service_id=service.id, warnings=warnings)


def _skipped_backups(before: ClusterState, spec: ServiceSpec) -> list[str]:
    """Warn of the volumes that a deployment would have backed up before this new image."""
    former = before.service_by_name(spec.name)
    if former is None or former.spec.image == spec.image:
        return []
    stack = stack_of(spec.labels)
    specs = [spec, *(one.spec for one in before.services.find("stack", stack) if stack)]
    mounts = (mount for one in specs for mount in mounts_of(one.task_template))
    return [
        f"volume {source} has before_deploy, but got no backup before this image: only"
        " `stack deploy` and `stack up` take one"
        for source in sorted({mount.source for mount in mounts if policy_of(mount).before_deploy})
    ]


def _is_intermediate(tx: Transaction, service: Service) -> bool:
    """Whether the present spec is only a step between the requests of one deployment.

    Such a spec differs from the previous one in secrets or configs only, and none of its tasks has
    completed or has run for the monitor period.
    """
    previous = service.previous_spec
    if previous is None or update_failures.is_rollback(service.update_status):
        return False
    nameless = [with_references(one, lambda *_: ("", "")) for one in (previous, service.spec)]
    if nameless[0] != nameless[1]:
        return False
    monitor_start = tx.now - update_failures.monitor_ns(update_failures.policy_in_force(service))
    tasks = tx.state.tasks_of_service(service.id)
    for task in tasks:
        has_completed = task.status.state is TaskState.COMPLETE
        has_lasted = task.status.state is TaskState.RUNNING and task.running_since <= monitor_start
        if task.spec_version == service.spec_version and (has_completed or has_lasted):
            return False
    return bool(tasks)


def _check_volumes(state: ClusterState, spec: ServiceSpec, before: ServiceSpec | None) -> None:
    """Refuse a mount that would lead to other data on some nodes than on the rest.

    Mounts that the spec `before` had already are accepted, so that the service can still be
    updated. Nodes that accept no tasks now are not checked: they refuse such tasks later.

    Raises:
        FailedPrecondition: a node has the volume with other options.
    """
    container = before.task_template.container_spec if before is not None else None
    known = [(one.source, asked_by(one)[:2]) for one in container.mounts] if container else []
    nodes: dict[tuple[str, str], list[str]] = {}
    for one in other_options(state, spec):
        is_new = (one.mount.source, asked_by(one.mount)[:2]) not in known
        if is_new and one.is_other_data and one.node.accepts_tasks:
            # A deploy token must not learn the options of another stack's volume.
            text = one.text if one.stack == stack_of(spec.labels) else "other options"
            nodes.setdefault((one.mount.source, text), []).append(one.node.shown_name)
    if nodes:
        found = [f"volume {name} on {', '.join(on)} has {how}" for (name, how), on in nodes.items()]
        text = f"{'; '.join(found)}: {way_out(next(iter(nodes))[0])}"
        raise FailedPrecondition(text).at("TaskTemplate.ContainerSpec.Mounts").naming_no_others()


def _auth_for(service: Service, credentials: Credentials) -> RegistryAuth | None:
    if credentials.is_given:
        return credentials.given
    if not credentials.from_previous_spec:
        return service.registry_auth
    if service.previous_spec is None:
        raise FailedPrecondition(f"service {service.id} does not have a previous spec")
    return service.previous_registry_auth


def _free_name(state: ClusterState, new_id: NewId) -> str:
    name = name_from_id(new_id())
    while state.service_by_name(name) is not None:
        name = f"{name_from_id(new_id())}_{new_id()[:_SUFFIX_CHARACTERS]}"
    return name
