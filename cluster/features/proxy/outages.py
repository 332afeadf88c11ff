"""Finds the domains that do not answer, as their service or the proxy has no healthy task; pure.

A service has one finding for all its domains, and the proxy one for all domains. The cause is in
the doctor's finding about that service. A redirect needs no task, and a stop is no problem.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.model.diagnosis import Finding, Severity, finding
from cluster.model.ids import ServiceId
from cluster.model.service import Service
from cluster.model.stack import stack_of
from cluster.model.task_state import TaskState
from cluster.store.previews import is_preview
from cluster.store.proxy import claimed_routes, proxy_service
from cluster.store.state import ClusterState
from stack.engine_api.docker_phrases import NO_SUITABLE_NODE
from stack.engine_api.proxy import STACK
from stack.engine_api.wording import name_some

_MOST_NAMED: Final = 3  # a line of an alert is short


def outage_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the findings; a start or a preview gives a warning, and any other outage an error."""
    by_service: dict[ServiceId, list[str]] = {}
    expected: dict[str, bool] = {}  # whether each address belongs to a preview
    for service, route, holder in claimed_routes(state):
        if holder is service and (route.redirect or not service.spec.is_stopped):
            expected[route.address] = _is_of_preview(state, service)
            if not route.redirect:
                by_service.setdefault(service.id, []).append(route.address)
    if expected:  # alerts leave out a finding that names only previews, so those come last
        yield from _of_proxy(state, sorted(expected, key=lambda one: (expected[one], one)))
    if proxy_service(state) is None:
        return
    for service in filter(None, map(state.service, by_service)):
        if not _serves(state, service):
            yield _of_service(state, service, sorted(by_service[service.id]))


def is_starting(state: ClusterState, service: Service) -> bool:
    """Whether a task is on its way, and follows no failure: as in an update or a volume's move."""
    return any(
        task.is_wanted
        and task.status.state < TaskState.RUNNING
        and not task.restarts
        and NO_SUITABLE_NODE not in task.status.error
        for task in state.tasks.each("service", service.id)
    )


def _of_proxy(state: ClusterState, addresses: Sequence[str]) -> Iterator[Finding]:
    proxy = proxy_service(state)
    if proxy is None or proxy.spec.is_stopped:
        text = f"{_no_answer(addresses)}, as the reverse proxy is not started"
        yield finding("warning", "services", None, text, "stack proxy up", "all domains")
    elif not _serves(state, proxy):
        text = f"{_no_answer(addresses)}, as the reverse proxy has no healthy task"
        severity: Severity = "warning" if is_starting(state, proxy) else "error"
        yield finding(severity, "services", None, text, f"stack ps {STACK}", "all domains")


def _of_service(state: ClusterState, service: Service, addresses: Sequence[str]) -> Finding:
    name = service.spec.name
    text = f"{_no_answer(addresses)}, as service {name} has no healthy task"
    severity: Severity = "warning" if _is_of_preview(state, service) else "error"
    if is_starting(state, service):
        severity = "warning"
        text += " yet"
    return finding(
        severity, "services", None, text, f"stack service ps {name}", f"domains of {name}"
    )


def _serves(state: ClusterState, service: Service) -> bool:
    return any(task.is_serving for task in state.tasks.each("service", service.id))


def _is_of_preview(state: ClusterState, service: Service) -> bool:
    return is_preview(state, stack_of(service.spec.labels))


def _no_answer(addresses: Sequence[str]) -> str:
    if len(addresses) == 1:
        return f"domain {addresses[0]} does not answer"
    return f"domains {name_some(addresses, _MOST_NAMED)} do not answer"
