"""Creates, starts and ends one-off tasks; docs/design/task-model.md describes their life.

A one-off task is a *run*. Its *origin* is the deployed service whose settings it has, if there is
one.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.access.token_scope import registry_of
from cluster.commands.deployments.stacks import Deployment, create_objects, with_file_ids
from cluster.commands.guard.guard import note_run
from cluster.commands.networks import remove_network
from cluster.commands.secrets_configs import remove_file
from cluster.commands.service_validation import validate_service_spec
from cluster.commands.stack_revisions import has_services
from cluster.errors import AlreadyExists, ClusterError, FailedPrecondition, InvalidArgument
from cluster.features.run import ports
from cluster.locality.databases import is_database_service
from cluster.locality.runs import tasks_at_work, why_not_beside
from cluster.locality.storage import has_storage_of_slots, storage_map, uses_of
from cluster.model.ids import NewId, NodeId, ServiceId, TaskId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.meta import Meta
from cluster.model.nodes.constraint import parse
from cluster.model.placement import Placement
from cluster.model.services.container import HealthCheck, Mount
from cluster.model.services.service import RestartPolicy, Service, ServiceSpec, TaskSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.task import ONE_OFF, OneOff, Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import is_single
from cluster.model.units import QUOTED_CHARACTERS
from cluster.orchestrator.slot_reconciler import new_task
from cluster.orchestrator.slots import with_desired_state
from cluster.rules.extensions import decode_extensions
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.databases import names_server
from stack.engine_api.extensions import Extensions, NetworkExtensions, label_text
from stack.engine_api.well_known import ATTACHED, DETACHED, EXTENSION_LABEL, RUN_LABEL

LEASE_S: Final = 30.0  # a task ends when its client has been silent for so long
_PROXY_LABELS: Final = ("traefik.", "caddy")  # with these, a proxy would send requests to the task
_NAME: Final = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{1,62}")  # fits both the engine and DNS


class RunOptions(NamedTuple):
    """The choices of a user that a service's spec cannot express.

    `has_own_command` means that the user has named no command. The task then counts as having the
    service's command, even if the deployed service has another one or does not exist yet.
    """

    is_detached: bool = False
    has_own_command: bool = False
    has_ports: bool = False
    name: str = ""


class _Place(NamedTuple):
    """Where a replica runs. The smallest is the best place for a one-off task."""

    forbids_exec: bool  # so its node cannot run one-off tasks
    slot: int
    node_id: NodeId


def create_run(tx: Transaction, wanted: Deployment, new_id: NewId, options: RunOptions) -> Task:
    """Create a task that waits for `start_run`, and the objects that come with its one service.

    The task is refused whenever that service would be.

    Raises:
        AlreadyExists: its name is taken.
        InvalidArgument: its name is invalid, or a service has one of its ports.
        FailedPrecondition: it has the command of a service that runs on the same data.
    """
    _check_name(tx.state, options.name)
    [sent] = wanted.services
    task_id = new_id()
    stack = stack_of(sent.spec.labels)
    origin = tx.state.service_by_name(sent.spec.name)  # the deployed service, if there is one
    if origin is not None and stack_of(origin.spec.labels) != stack:
        origin = None
    made = create_objects(tx, stack, wanted, new_id)
    spec = _for_one_run(with_file_ids(tx.state, sent.spec), origin.id if origin else task_id)
    stands_in_for = ServiceId("")
    if options.has_ports:
        if origin is not None and ports.can_stand_in(tx.state, sent.spec, origin):
            stands_in_for = origin.id
        spec = ports.with_ports_of(spec, sent.spec, stands_in=bool(stands_in_for))
    spec = validate_service_spec(tx.state, spec, origin.spec if origin else None, must_start=True)
    tx.admit(spec)
    version = origin.spec_version if origin and sent.service_id else tx.revision
    service = Service(id=ServiceId(task_id), meta=Meta(), spec=spec, spec_version=version)
    if options.has_ports and not stands_in_for:
        ports.check_free(tx.state, service, origin)
    note_run(tx, service, is_job=sent.spec.is_job)
    is_server = options.has_own_command or _is_server(tx.state, spec, origin)
    # This task may use what other runs have made, so that must stay until it has ended too.
    shared = _made_by_runs(tx.state, stack)
    one_off = OneOff(
        auth=sent.auth or _stored_login(tx.state, spec),
        made=tuple(sorted({*made.networks, *made.secrets, *made.configs, *shared})),
        is_detached=options.is_detached,
        ends_with_stack=has_services(tx.state, stack),
        is_sole_writer=is_server and (origin is None or _writes_alone(origin)),
        shares_storage=origin is not None and origin.shares_storage,
        has_service=origin is not None,
        name=options.name,
        stands_in_for=stands_in_for,
    )
    task = new_task(service, 1, task_id, now=tx.now, desired_state=TaskState.READY)
    if origin is not None:
        storage = {use.storage for use in uses_of(service)}
        origin_storage = {use.storage for use in uses_of(origin)}
        if storage and storage <= origin_storage:
            task = _beside(tx.state, task, origin)
            one_off = replace(one_off, mode=origin.spec.mode)
        elif origin.anonymous_targets and not storage:  # another node may have an old copy
            task = _beside(tx.state, task, origin)
        task = _with_idle_volumes(tx.state, task, origin)
    task = replace(task, one_off=one_off, spec=_labelled(task.spec, one_off))
    serving = (
        other for other in tasks_at_work(tx.state) if other.is_wanted and other.one_off is None
    )
    if why := why_not_beside(task, serving, tx.state):
        raise FailedPrecondition(f"{why}, or name a different COMMAND")
    tx.create(task)
    return task


def start_run(tx: Transaction, task_id: TaskId) -> None:
    """Let the node start the container; a repeated request changes nothing."""
    task = tx.state.task(task_id)
    if task is not None and task.desired_state is TaskState.READY:
        tx.update(replace(task, desired_state=TaskState.RUNNING))


def is_due(state: ClusterState, task: Task, silent_s: float) -> bool:
    """Whether a task must end, if its client has been silent for so long."""
    assert task.one_off is not None
    has_started = task.desired_state is TaskState.RUNNING
    runs_without_client = task.one_off.is_detached and has_started and task.is_active
    if silent_s > LEASE_S and not runs_without_client:
        return True
    if task.one_off.ends_with_stack and not has_services(state, stack_of(task.service_labels)):
        return True
    if any(attachment.network_id not in state.networks for attachment in task.networks):
        return True
    if task.one_off.stands_in_for:
        origin = state.service(task.one_off.stands_in_for)
        if origin is None or not ports.is_idle(state, origin):
            return True  # else it would get a share of the service's requests, or none at all
    node = state.node(task.node_id)
    return node is not None and node.spec.availability == "drain"


def end_runs(tx: Transaction, task_ids: Iterable[str]) -> None:
    """Have tasks stopped and removed, and remove the objects that only they have needed."""
    for task_id in task_ids:
        task = tx.state.tasks.get(task_id)
        if task is None:
            continue
        assert task.one_off is not None
        tx.update(with_desired_state(task, TaskState.REMOVE, tx.now))
        still_needed = _made_by_runs(tx.state, stack_of(task.service_labels))
        for object_id in sorted(set(task.one_off.made) - still_needed):
            with suppress(ClusterError):  # it is gone, or a deployment has taken it over
                _remove_object(tx, object_id)


def _check_name(state: ClusterState, name: str) -> None:
    """Refuse a name that is invalid or taken."""
    if not name:
        return
    if not _NAME.fullmatch(name):
        raise InvalidArgument(
            f"--name: {name[:QUOTED_CHARACTERS]!r} cannot name a container: use 2 to 63 letters,"
            " digits, dots, hyphens and underscores, and begin with a letter or digit"
        )
    is_of_task = any(task.name == name for task in state.tasks if not _is_removed(task))
    if is_of_task or state.service_by_name(name) is not None:
        raise AlreadyExists(f"--name: {name} is in use by a task or service: choose another name")


def _is_removed(task: Task) -> bool:
    return task.desired_state is TaskState.REMOVE and task.status.state.is_terminal


def _remove_object(tx: Transaction, object_id: str) -> None:
    if object_id in tx.state.networks:
        remove_network(tx, object_id)
    elif object_id in tx.state.secrets:
        remove_file(tx, "secret", object_id)
    else:
        remove_file(tx, "config", object_id)


def _for_one_run(spec: ServiceSpec, service_id: str) -> ServiceSpec:
    """Return the part of a service's spec that a one-off task gets.

    It loses whatever attracts requests (ports, aliases, labels for proxies), what only one task can
    have (the MAC address), and what repeats or ends a task (restarts, the health check).
    """
    template = spec.task_template
    extensions = decode_extensions(spec.labels)
    container = template.container
    labels = {
        key: value
        for key, value in (container.labels or {}).items()
        if not key.startswith(_PROXY_LABELS)
    }
    mounts = tuple(_with_service_id(mount, service_id) for mount in container.mounts)
    resources = template.resources
    if resources and resources.reservations:  # the node with the data may lack the room
        unreserved = replace(resources.reservations, nano_cpus=0, memory_bytes=0)
        resources = replace(resources, reservations=unreserved)
    unchecked = HealthCheck(test=("NONE",))
    template = TaskSpec(
        container_spec=replace(container, labels=labels, mounts=mounts, health_check=unchecked),
        resources=resources,
        restart_policy=RestartPolicy(condition="none"),
        placement=template.placement,
        networks=tuple(replace(network, aliases=()) for network in template.networks),
        log_driver=template.log_driver,
    )
    settings = replace(extensions.container, mac_address="")
    networks = {  # the priorities say which network limits its ports
        name: NetworkExtensions(gw_priority=one.gw_priority)
        for name, one in extensions.networks.items()
        if one.gw_priority
    }
    pull_policy = extensions.pull_policy or "missing"
    kept = Extensions(container=settings, networks=networks, pull_policy=pull_policy)
    labels = {**spec.labels, EXTENSION_LABEL: label_text(kept)}
    return ServiceSpec(name=spec.name, labels=labels, task_template=template)


def _with_service_id(mount: Mount, service_id: str) -> Mount:
    """Put the service's ID into a template, so that the task gets the service's own volume."""
    if "{{" not in mount.source:
        return mount
    return replace(mount, source=mount.source.replace(".Service.ID", f'"{service_id}"'))


def _is_server(state: ClusterState, spec: ServiceSpec, origin: Service | None) -> bool:
    """Whether a run has the command of its service, or starts its database with other options."""
    run = spec.task_template.container
    if origin is not None:
        own = origin.spec.task_template.container
        if (run.command, run.args) == (own.command, own.args):
            return True
    if not names_server((*run.command, *run.args)):
        return False
    return is_database_service(state, origin.spec if origin is not None else spec)


def _writes_alone(service: Service) -> bool:
    """Whether a service's tasks never share data: it has one, or each slot has separate storage."""
    has_one_task = is_single(service.spec) and service.spec.replicas_when_started <= 1
    return has_one_task or has_storage_of_slots(service)


def _with_idle_volumes(state: ClusterState, task: Task, origin: Service) -> Task:
    """Give a task the service's anonymous volumes if no task of the service is on a node.

    So a user can repair the data of a stopped service.
    """
    if any(replica.is_active and replica.node_id for replica in state.tasks_of_service(origin.id)):
        return task
    slot = storage_map(state).slots_of(origin)[0]
    targets = origin.anonymous_targets.get(slot)
    return replace(task, slot=slot, anonymous_targets=targets) if targets else task


def _beside(state: ClusterState, task: Task, origin: Service) -> Task:
    """Pin a task to the node and slot of an active replica, which has all the storage it needs.

    Of its other constraints only those on the node's role stay, as a deploy token may depend on
    them. The others may name labels that the node has lost, or that a newer file has changed.
    """
    places = []
    for replica in state.tasks_of_service(origin.id):
        node = state.node(replica.node_id)
        if replica.is_active and node is not None and node.accepts_tasks:
            places.append(_Place(not node.offers(ONE_OFF), replica.slot, node.id))
    if not places:
        return task
    best = min(places)
    own = task.spec.placement.constraints if task.spec.placement else ()
    on_role = (text for text in own if parse(text).key.lower() == "node.role")
    placement = Placement(constraints=(f"node.id=={best.node_id}", *on_role))
    return replace(task, slot=best.slot, spec=replace(task.spec, placement=placement))


def _stored_login(state: ClusterState, spec: ServiceSpec) -> RegistryAuth | None:
    """Return a login that the stack has for the image's registry, if possible the service's own."""
    with_login = (
        service
        for service in state.services.find("stack", stack_of(spec.labels))
        if service.registry_auth and registry_of(service.spec) == registry_of(spec)
    )
    best = min(with_login, key=lambda service: service.spec.name != spec.name, default=None)
    return best.registry_auth if best is not None else None


def _made_by_runs(state: ClusterState, stack: str) -> set[str]:
    """Return the IDs of the networks, secrets and configs made for a stack's one-off tasks."""
    made: set[str] = set()
    for task in state.tasks.find("one-off", ""):
        if task.one_off and stack_of(task.service_labels) == stack:
            made.update(task.one_off.made)
    return made


def _labelled(spec: TaskSpec, one_off: OneOff) -> TaskSpec:
    """Add `RUN_LABEL`, which the container still has when its node no longer knows the task."""
    kind = DETACHED if one_off.is_detached else ATTACHED
    labels = {**(spec.container.labels or {}), RUN_LABEL: kind}
    return replace(spec, container_spec=replace(spec.container, labels=labels))
