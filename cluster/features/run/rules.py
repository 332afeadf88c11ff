"""Creates, starts and ends one-off tasks; docs/design/task-model.md describes their life."""

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from cluster.commands.networks import remove_network
from cluster.commands.secrets_configs import remove_file
from cluster.commands.service_validation import validate_service_spec
from cluster.commands.stack_revisions import has_services
from cluster.commands.stacks import Deployment, create_objects, with_file_ids
from cluster.commands.token_scope import registry_of
from cluster.errors import ClusterError, FailedPrecondition
from cluster.locality.runs import tasks_at_work, why_not_beside
from cluster.locality.storage import has_storage_of_slots, storage_map, uses_of
from cluster.model.container import HealthCheck
from cluster.model.ids import NewId, ServiceId, TaskId
from cluster.model.meta import Meta
from cluster.model.placement import Placement
from cluster.model.service import RestartPolicy, Service, ServiceSpec, TaskSpec
from cluster.model.stack import stack_of
from cluster.model.task import ONE_OFF, OneOff, Task
from cluster.model.task_state import TaskState
from cluster.model.volume_mounts import is_single
from cluster.orchestrator.slot_reconciler import new_task
from cluster.orchestrator.slots import with_desired_state
from cluster.rules.extensions import decode_extensions
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import Extensions, label_text
from stack.engine_api.well_known import EXTENSION_LABEL

LEASE_S: Final = 30.0
_PROXY_LABELS: Final = ("traefik.", "caddy")


def create_run(
    tx: Transaction,
    wanted: Deployment,
    new_id: NewId,
    *,
    is_detached: bool,
    has_own_command: bool = False,
) -> Task:
    """Create a task that waits for `start_run`, and the objects that come with its one service.

    It is refused as that service would be. With `has_own_command` the user has named no command, so
    it is the service's, even if the deployed spec has another or there is none yet.

    Raises:
        FailedPrecondition: it has the command of a service that runs on the same data.
    """
    (sent,), task_id = wanted.services, new_id()
    stack = stack_of(sent.spec.labels)
    origin = tx.state.service_by_name(sent.spec.name)
    origin = origin if origin and stack_of(origin.spec.labels) == stack else None
    made = create_objects(tx, stack, wanted, new_id)
    spec = _for_one_run(with_file_ids(tx.state, sent.spec), origin.id if origin else task_id)
    spec = validate_service_spec(tx.state, spec, origin.spec if origin else None, must_start=True)
    tx.admit(spec)
    version = origin.spec_version if origin and sent.service_id else tx.revision
    service = Service(id=ServiceId(task_id), meta=Meta(), spec=spec, spec_version=version)
    shared = {one for run in _runs_of(tx.state, stack) for one in run.made}
    one_off = OneOff(
        auth=sent.auth or next((s.registry_auth for s in _with_login(tx.state, spec)), None),
        made=tuple(sorted({*made.networks, *made.secrets, *made.configs, *shared})),
        is_detached=is_detached,
        ends_with_stack=has_services(tx.state, stack),
        is_sole_writer=_is_sole_writer(spec, origin, has_own_command=has_own_command),
        shares_paths=origin is not None and origin.shares_paths,
        has_service=origin is not None,
    )
    task = new_task(service, 1, task_id, now=tx.now, desired_state=TaskState.READY)
    own = {use.storage for use in uses_of(service)}
    if origin and own and own <= {use.storage for use in uses_of(origin)}:
        task = _beside(tx.state, task, origin)
        one_off = replace(one_off, mode=origin.spec.mode)
    elif origin and origin.anonymous_targets and not own:  # another node may have an old copy
        task = _beside(tx.state, task, origin)
    if origin is not None:
        task = _with_idle_volumes(tx.state, task, origin)
    task = replace(task, one_off=one_off)
    serving = (one for one in tasks_at_work(tx.state) if one.is_wanted and one.one_off is None)
    if why := why_not_beside(task, serving, tx.state):
        raise FailedPrecondition(f"{why}, or name a COMMAND")
    tx.create(task)
    return task


def start_run(tx: Transaction, task_id: TaskId) -> None:
    """Let the node start the container; a repeated request changes nothing."""
    if (task := tx.state.task(task_id)) and task.desired_state is TaskState.READY:
        tx.update(replace(task, desired_state=TaskState.RUNNING))


def is_due(state: ClusterState, task: Task, silent_s: float) -> bool:
    """Whether a task must end, if its client has been silent for so long."""
    assert task.one_off is not None
    node = state.node(task.node_id)
    has_started = task.desired_state is TaskState.RUNNING
    return (
        (silent_s > LEASE_S and not (task.one_off.is_detached and has_started and task.is_active))
        or (task.one_off.ends_with_stack and not has_services(state, stack_of(task.service_labels)))
        or any(one.network_id not in state.networks for one in task.networks)
        or (node is not None and node.spec.availability == "drain")
    )


def end_runs(tx: Transaction, task_ids: Iterable[str]) -> None:
    """Have tasks stopped and removed, and remove the objects that only they have needed."""
    for task in filter(None, map(tx.state.tasks.get, task_ids)):
        assert task.one_off is not None
        tx.update(with_desired_state(task, TaskState.REMOVE, tx.now))
        others = _runs_of(tx.state, stack_of(task.service_labels))
        for one in sorted({*task.one_off.made}.difference(*(run.made for run in others))):
            with suppress(ClusterError):  # it is gone, or a deployment has taken it over
                if one in tx.state.networks:
                    remove_network(tx, one)
                else:
                    remove_file(tx, "secret" if one in tx.state.secrets else "config", one)


def _for_one_run(spec: ServiceSpec, service_id: str) -> ServiceSpec:
    """Drop what attracts requests, what only one task can have, and what repeats or ends a task."""
    template = spec.task_template
    extensions = decode_extensions(spec.labels)
    container = template.container
    labels = {k: v for k, v in (container.labels or {}).items() if not k.startswith(_PROXY_LABELS)}
    mounts = tuple(
        replace(m, source=m.source.replace(".Service.ID", f'"{service_id}"'))
        if "{{" in m.source
        else m
        for m in container.mounts
    )
    resources = template.resources
    if resources and (reserved := resources.reservations):  # the data's node may lack the room
        resources = replace(resources, reservations=replace(reserved, nano_cpus=0, memory_bytes=0))
    unchecked = HealthCheck(test=("NONE",))
    template = TaskSpec(
        container_spec=replace(container, labels=labels, mounts=mounts, health_check=unchecked),
        resources=resources,
        restart_policy=RestartPolicy(condition="none"),
        placement=template.placement,
        networks=tuple(replace(one, aliases=()) for one in template.networks),
        log_driver=template.log_driver,
    )
    settings = replace(extensions.container, mac_address="")
    kept = Extensions(container=settings, pull_policy=extensions.pull_policy or "missing")
    labels = {**spec.labels, EXTENSION_LABEL: label_text(kept)}
    return ServiceSpec(name=spec.name, labels=labels, task_template=template)


def _is_sole_writer(spec: ServiceSpec, origin: Service | None, *, has_own_command: bool) -> bool:
    """Whether a run has the command of a service whose tasks do not write side by side."""
    if origin is None:
        return has_own_command
    run = spec.task_template.container
    own = origin.spec.task_template.container
    if not has_own_command and (run.command, run.args) != (own.command, own.args):
        return False
    has_one_task = is_single(origin.spec) and origin.spec.replicas_when_started <= 1
    return has_one_task or has_storage_of_slots(origin)


def _with_idle_volumes(state: ClusterState, task: Task, origin: Service) -> Task:
    """Give a task the anonymous volumes of a service without placed tasks, as for a repair."""
    if any(one.is_active and one.node_id for one in state.tasks_of_service(origin.id)):
        return task
    slot = storage_map(state).slots_of(origin)[0]
    targets = origin.anonymous_targets.get(slot)
    return replace(task, slot=slot, anonymous_targets=targets) if targets else task


def _beside(state: ClusterState, task: Task, origin: Service) -> Task:
    """Keep a task on the node of a replica: also storage without a recorded home is there."""
    places = [
        (not node.supports(ONE_OFF), one.slot, node.id)
        for one in state.tasks_of_service(origin.id)
        if one.is_active and (node := state.node(one.node_id)) and node.accepts_tasks
    ]
    if not places:
        return task
    _, slot, node_id = min(places)
    placement = Placement(constraints=(f"node.id=={node_id}",))
    return replace(task, slot=slot, spec=replace(task.spec, placement=placement))


def _with_login(state: ClusterState, spec: ServiceSpec) -> list[Service]:
    """Return the services of the stack with a login for the image's registry, its own first."""
    services = state.services.find("stack", stack_of(spec.labels))
    found = (s for s in services if s.registry_auth and registry_of(s.spec) == registry_of(spec))
    return sorted(found, key=lambda one: one.spec.name != spec.name)


def _runs_of(state: ClusterState, stack: str) -> list[OneOff]:
    tasks = state.tasks.find("one-off", "")
    return [t.one_off for t in tasks if t.one_off and stack_of(t.service_labels) == stack]
