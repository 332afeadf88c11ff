"""Converts services, and the specs of their tasks, to the API's JSON."""

from collections.abc import Iterable
from typing import Any

import msgspec
from msgspec.structs import replace

from cluster.api.convert.conditions import problem_json
from cluster.api.convert.networks import virtual_ip_json
from cluster.api.convert.objects import common_members, rfc3339
from cluster.commands.limited_ports import as_shown, as_written
from cluster.conditions.condition import problem_of
from cluster.locality.update_order import starts_first_by_default
from cluster.model.ids import NodeId
from cluster.model.services.service import (
    DEFAULT_MONITOR_NS,
    DEFAULT_RESTART_DELAY_NS,
    DEFAULT_STOP_GRACE_PERIOD_NS,
    EXTENSIONS_MEMBER,
    Service,
    ServiceSpec,
    TaskSpec,
)
from cluster.model.spec_struct import kept
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.orchestrator.restart_policy import policy_of
from cluster.orchestrator.update_failures import ended_for_good
from cluster.store.state import ClusterState
from stack.engine_api.conditions import FAULTS
from stack.engine_api.extensions import port_settings_of
from stack.engine_api.well_known import MAY_COMPLETE_LABEL, WRITTEN_PORTS_LABEL


def service_json(
    service: Service, state: ClusterState, *, insert_defaults: bool = False, with_swap: bool = False
) -> dict[str, Any]:
    """Return a service as the API shows it; `state` has the networks of its addresses.

    With `insert_defaults`, settings that the user left out are shown with their default values.
    `with_swap` adds the members of `show_swap`.
    """
    shown = common_members(service.id, service.meta)
    for name, spec in (("Spec", service.spec), ("PreviousSpec", service.previous_spec)):
        if spec is not None:
            shown[name] = service_spec_json(as_shown(state, spec))
            if insert_defaults:
                starts_first = starts_first_by_default(state, replace(service, spec=spec))
                _insert_defaults(shown[name], "start-first" if starts_first else "stop-first")
            if with_swap:
                show_swap(shown[name]["TaskTemplate"], spec.task_template)
    shown["Endpoint"] = _endpoint(service, state)
    if (update := service.update_status) is not None:
        shown["UpdateStatus"] = kept(
            State=update.state,
            StartedAt=update.started_at and rfc3339(update.started_at),
            CompletedAt=update.completed_at and rfc3339(update.completed_at),
            Message=update.message,
        )
    elif service.timetable is not None:  # or Docker's client would wait for replicas
        times = dict.fromkeys(("StartedAt", "CompletedAt"), shown["UpdatedAt"])
        shown["UpdateStatus"] = {"State": "completed", **times, "Message": "update completed"}
    if service.spec.is_job:
        shown["JobStatus"] = {"JobIteration": kept(Index=service.job_iteration)}
        if service.job_began_at:
            shown["JobStatus"]["LastExecution"] = rfc3339(service.job_began_at)
    return shown


def down_nodes(state: ClusterState) -> frozenset[NodeId]:
    """Return the nodes that `service_status` does not count on."""
    return frozenset(node.id for node in state.nodes.each("state", "down"))


def service_status_json(
    service: Service, state: ClusterState, down_nodes: frozenset[NodeId], now: Timestamp
) -> dict[str, Any]:
    """Return the counts of `service_status`, and the service's `Problem` if it has one."""
    shown: dict[str, Any] = service_status(service, state.tasks_of_service(service.id), down_nodes)
    reason = problem_of(state, service, now)
    if reason is not None and reason.code in FAULTS:
        shown["Problem"] = problem_json(reason)
    return shown


def service_status(
    service: Service, tasks: Iterable[Task], down_nodes: frozenset[NodeId]
) -> dict[str, int]:
    """Return how many tasks run, and how many the service wants.

    Slots are counted instead of tasks, and only those with a wanted task. So a service never shows
    more than it wants while a task replaces another, when a lost node may still run some, or right
    after it was scaled down. Of a job only the present iteration counts. As in Docker Swarm, an
    unhealthy task does not count as running.

    For a service that `is_one_shot`, a slot is completed if its last task has succeeded and will
    not be restarted.
    """
    tasks = tuple(tasks)
    if service.timetable is not None:  # it wants tasks only during a run
        active = [task for task in tasks if task.is_active and task.node_id not in down_nodes]
        count = sum(task.status.state is TaskState.RUNNING for task in active)
        return {"RunningTasks": count, "DesiredTasks": len(active), "CompletedTasks": 0}
    if service.is_skipped:
        done = service.spec.total_completions if service.spec.is_job else service.spec.replicas
        desired = 0 if service.spec.is_global else done
        return {"RunningTasks": 0, "DesiredTasks": desired, "CompletedTasks": max(done, 1)}
    running = set()
    wanted = set()
    completed = set()
    for task in tasks:
        if not task.is_wanted or task.job_iteration != service.job_iteration:
            continue
        wanted.add(task.place)  # also while its task waits for another one's end, or for a restart
        runs = task.status.state is TaskState.RUNNING and task.status.failed_check is None
        if runs and task.node_id not in down_nodes:
            running.add(task.place)
        if task.is_of_job and task.status.state == TaskState.COMPLETE:
            completed.add(task.place)
    if is_one_shot(service.spec):
        for task in _last_tasks(tasks):
            if ended_for_good(task) and task.place not in running:
                completed.add(task.place)
            elif task.status.state == TaskState.FAILED and policy_of(task).condition == "none":
                wanted.add(task.place)
    # For a global job, clients show the sum of the desired and completed tasks as the total.
    fixed = service.spec.max_concurrent if service.spec.is_job else service.spec.replicas
    desired = len(wanted - completed) if service.spec.is_global else fixed
    return {
        # after scaling down, the surplus tasks run a little longer
        "RunningTasks": min(len(running), desired),
        "DesiredTasks": desired,
        "CompletedTasks": len(completed),
    }


def is_one_shot(spec: ServiceSpec) -> bool:
    """Whether a service that is no job has done its work when its tasks exit with 0.

    A service with a published port never counts: it is a server, and is down when its tasks exit.
    """
    policy = spec.task_template.restart_policy
    may_end = MAY_COMPLETE_LABEL in spec.labels
    if policy is not None:
        may_end = policy.condition in {"none", "on-failure"}
    return may_end and not spec.is_job and not as_written(spec).ports


def _last_tasks(tasks: Iterable[Task]) -> Iterable[Task]:
    """Return the newest task of each slot that the service still has."""
    kept = (task for task in tasks if task.desired_state < TaskState.REMOVE)
    by_age = sorted(kept, key=lambda task: (task.meta.created_at, task.is_active))
    return {task.place: task for task in by_age}.values()


def service_spec_json(spec: ServiceSpec) -> dict[str, Any]:
    """Return a service's spec as the API shows it."""
    shown: dict[str, Any] = msgspec.to_builtins(as_written(spec))
    shown["TaskTemplate"].pop(EXTENSIONS_MEMBER, None)  # shown as a label
    _show_privileges(shown["TaskTemplate"])
    for name in ("UpdateConfig", "RollbackConfig"):
        if name not in shown:
            continue
        ratio = shown[name]["MaxFailureRatio"]
        if ratio == int(ratio):
            shown[name]["MaxFailureRatio"] = int(ratio)  # without a fraction, as Go writes it
    return shown


def task_spec_json(spec: TaskSpec) -> dict[str, Any]:
    """Return a task's spec as the API shows it inside a task, where the runtime is left out."""
    shown: dict[str, Any] = msgspec.to_builtins(spec)
    shown.pop("Runtime", None)
    shown.pop(EXTENSIONS_MEMBER, None)
    _show_privileges(shown)
    return shown


def show_swap(template: dict[str, Any], spec: TaskSpec) -> None:
    """Add the members for swap of API 1.52, as `cluster.api.payloads.swap` reads them."""
    if spec.extensions is None:
        return
    container = spec.extensions.container
    total = container.memswap_limit
    memory = template.get("Resources", {}).get("Limits", {}).get("MemoryBytes", 0)
    if memory and (total == -1 or total >= memory):
        template["Resources"]["SwapBytes"] = -1 if total == -1 else total - memory
    if container.mem_swappiness is not None:
        template.setdefault("Resources", {})["MemorySwappiness"] = container.mem_swappiness


def _show_privileges(template: dict[str, Any]) -> None:
    """Add two members that the engine always shows, even as null."""
    privileges = template.get("ContainerSpec", {}).get("Privileges")
    if privileges is None:
        return
    privileges.setdefault("CredentialSpec", None)
    privileges.setdefault("SELinuxContext", None)
    if privileges["CredentialSpec"] is not None:
        for name in ("Config", "File", "Registry"):
            privileges["CredentialSpec"].setdefault(name, "")


def _endpoint(service: Service, state: ClusterState) -> dict[str, Any]:
    spec = service.spec.endpoint_spec
    given = service.endpoint
    shown: dict[str, Any] = {"Spec": {}}
    if given.ports or given.virtual_ips:
        shown["Spec"] = {"Mode": "vip"} | (msgspec.to_builtins(spec) if spec else {})
    if given.ports:
        shown["Ports"] = msgspec.to_builtins(given.ports)
    if WRITTEN_PORTS_LABEL in service.spec.labels:  # `Spec` has the ports as they were written
        shown["StackyardPortSettings"] = msgspec.to_builtins(port_settings_of(service.spec.labels))
    addresses = []
    for ip in given.virtual_ips:
        network = state.network(ip.network_id)
        if network is not None:
            addresses.append(virtual_ip_json(network, ip.address))
    return shown | kept(VirtualIPs=addresses)


def _insert_defaults(spec: dict[str, Any], order: str) -> None:
    template = spec["TaskTemplate"]
    if (container := template.get("ContainerSpec")) is not None:
        container.setdefault("StopGracePeriod", DEFAULT_STOP_GRACE_PERIOD_NS)
        container.setdefault("DNSConfig", {})
    for name in ("Resources", "Placement"):
        template.setdefault(name, {})
    policy = template.setdefault("RestartPolicy", {})
    policy.setdefault("Condition", "any")
    policy.setdefault("Delay", DEFAULT_RESTART_DELAY_NS)
    policy.setdefault("MaxAttempts", 0)
    for name in ("UpdateConfig", "RollbackConfig"):
        config = spec.setdefault(name, {"Parallelism": 1, "MaxFailureRatio": 0})
        config.setdefault("FailureAction", "pause")
        config.setdefault("Monitor", DEFAULT_MONITOR_NS)
        config.setdefault("Order", order)
