"""Converts the cluster's state, and the local engine's description, to metrics."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, get_args

from cluster.api.convert.services import down_nodes, is_one_shot, service_status
from cluster.locality.homes import homes_of
from cluster.locality.service_needs import REQUIRED
from cluster.metrics import of_managers, of_nodes
from cluster.metrics.page import MetricsPage
from cluster.model.nodes.node import NodeState
from cluster.model.services.service import Service
from cluster.model.stack import is_archived, stack_of
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from cluster.orchestrator.dependency_outages import root_outages
from cluster.store.outages import live_tasks
from cluster.store.state import ClusterState

_ENGINE_LABELS: Final = (
    "ServerVersion",
    "GitCommit",
    "Architecture",
    "Driver",
    "KernelVersion",
    "OperatingSystem",
    "OSType",
    "OSVersion",
    "ID",
)
"""The members of the engine's response to ``/info``, in the order of `of_nodes.ENGINE_INFO`."""

_CONTAINER_STATES: Final = ("Running", "Paused", "Stopped")


def cluster_metrics(
    state: ClusterState, of_features: Iterable[Callable[[MetricsPage, ClusterState], None]] = ()
) -> bytes:
    """Return the part of the response that depends on the state only."""
    page = MetricsPage()
    _add_nodes(page, state)
    for task_state in TaskState:
        count = state.tasks.count("state", task_state.name)
        page.add(of_managers.TASKS, count, task_state.spelled)
    page.add(of_managers.SERVICES, len(state.services))
    page.add(of_managers.NETWORKS, len(state.networks))
    page.add(of_managers.SECRETS, len(state.secrets))
    page.add(of_managers.CONFIGS, len(state.configs))
    _add_services(page, state)
    for add in of_features:
        add(page, state)
    for stack in state.stacks:
        if is_archived(stack.name):
            continue
        page.add(of_managers.REVISION, stack.revision, stack.name)
        if stack.rollout is not None:
            page.add(of_managers.ROLLOUT_STATE, 1, stack.name, stack.rollout.outcome)
    return page.text()


def add_engine(page: MetricsPage, info: Mapping[str, Any] | None) -> None:
    """Add what the local engine says of itself, None if it does not respond.

    That is its response to ``/info``, with the member ``GitCommit`` of ``/version``.
    """
    page.add(of_nodes.ENGINE_UP, info is not None)
    if info is None:
        return
    page.add(of_nodes.ENGINE_INFO, 1, *(str(info.get(name) or "") for name in _ENGINE_LABELS))
    page.add(of_nodes.ENGINE_CPUS, info.get("NCPU") or 0)
    page.add(of_nodes.ENGINE_MEMORY, info.get("MemTotal") or 0)
    for state in _CONTAINER_STATES:
        count = info.get(f"Containers{state}") or 0
        page.add(of_nodes.ENGINE_CONTAINERS, count, state.lower())
    page.add(of_nodes.ENGINE_IMAGES, info.get("Images") or 0)


def _add_nodes(page: MetricsPage, state: ClusterState) -> None:
    states = Counter(node.status.state for node in state.nodes)
    for name in get_args(NodeState):
        page.add(of_managers.NODES, states[name], name)
    for node in state.nodes:
        labels = (node.id, node.hostname)
        page.add(of_managers.NODE_READY, node.status.state == "ready", *labels)
        page.add(of_managers.NODE_DISK_FULL, bool(node.full_disks), *labels)
        if node.volumes is not None:
            page.add(of_managers.NODE_VOLUMES, len(node.volumes), *labels)
    for name, home in sorted(homes_of(state).items()):
        found = state.node(home.node_id)
        is_ready = found is not None and found.status.state == "ready"
        labels = (home.node_id, home.node_name)
        page.add(of_managers.VOLUME_AVAILABLE, is_ready, name, *labels)
        if home.restore_test is not None:
            page.add(of_managers.VOLUME_VERIFIED, home.restore_test.worked_at // SECOND_NS, name)
            page.add(of_managers.RESTORE_TEST_FAILED, bool(home.restore_test.error), name)


def _add_services(page: MetricsPage, state: ClusterState) -> None:
    down = down_nodes(state)
    for service in state.services:
        labels = service_labels(service)
        counts = service_status(service, state.tasks_of_service(service.id), down)
        completed = counts["CompletedTasks"]
        if service.timetable is not None:
            pass  # cron jobs have metrics of their own
        elif service.spec.is_job:
            wanted = (
                completed + counts["DesiredTasks"]
                if service.spec.is_global
                else service.spec.total_completions
            )
            page.add(of_managers.JOB_WANTED, wanted, *labels)
            page.add(of_managers.JOB_COMPLETED, completed, *labels)
        else:
            wanted = counts["DesiredTasks"] - (0 if service.spec.is_global else completed)
            page.add(of_managers.REPLICAS_WANTED, max(wanted, 0), *labels)
            if is_one_shot(service.spec):
                page.add(of_managers.REPLICAS_COMPLETED, completed, *labels)
            page.add(of_managers.REPLICAS_RUNNING, counts["RunningTasks"], *labels)
            _add_health(page, state, service)
        if service.update_status is not None:
            page.add(of_managers.UPDATE_STATE, 1, *labels, service.update_status.state)


def _add_health(page: MetricsPage, state: ClusterState, service: Service) -> None:
    labels = service_labels(service)
    statuses = [task.status for task in live_tasks(state, service)]
    unhealthy = [one for one in statuses if one.failed_check is not None or one.closed_ports]
    page.add(of_managers.REPLICAS_UNHEALTHY, len(unhealthy), *labels)
    if statuses:
        for outage in root_outages(state, service, REQUIRED):
            page.add(of_managers.DEPENDENCY_DOWN, 1, *labels, outage.service.spec.name)


def service_labels(service: Service) -> tuple[str, str]:
    """Return the values of the labels `service` and `stack`."""
    return service.spec.name, stack_of(service.spec.labels)
