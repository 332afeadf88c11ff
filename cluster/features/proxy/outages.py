"""Finds the domains that do not answer or may fail, for the doctor, the API and the metrics; pure.

A service has one finding for its domains that fail alike, and the proxy one for all domains. The
cause is in the doctor's finding about that service. A redirect needs no task, and a stop is no
problem.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.conditions.condition import is_starting, problem_of
from cluster.conditions.reasons import Reason
from cluster.locality.service_needs import ALL_KINDS, needed_services
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.model.ids import ServiceId
from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.units import Timestamp
from cluster.store.outages import live_tasks, up_since
from cluster.store.previews import is_preview
from cluster.store.proxy import claimed_routes, proxy_service
from cluster.store.service_domains import looping_domains
from cluster.store.state import ClusterState
from stack.engine_api.extensions import HttpRoute, routes_of
from stack.engine_api.proxy import LOOP_REMEDY, STACK
from stack.engine_api.wording import name_some

_MOST_NAMED: Final = 3  # a line of an alert is short


class DomainProblem(NamedTuple):
    """Why the visitors of a domain are not served well; `reason` follows its service's name."""

    severity: Severity
    is_silent: bool  # no task takes its requests
    reason: str
    remedy: str


def outage_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the findings; a start or a preview gives a warning, and any other outage an error."""
    by_service: dict[ServiceId, list[HttpRoute]] = {}
    expected = set()
    for service, route, holder in claimed_routes(state):
        if holder is service and (route.redirect or not service.spec.is_stopped):
            expected.add(route.address)
            if not route.redirect:
                by_service.setdefault(service.id, []).append(route)
    if expected:
        yield from _of_proxy(state, sorted(expected), now)
    if proxy_service(state) is None:
        return
    for service in filter(None, map(state.service, by_service)):
        yield from _of_service(state, service, by_service[service.id], now)


def domain_problems(
    state: ClusterState, service: Service, now: Timestamp
) -> dict[str, DomainProblem]:
    """Return the problems of a service's domains, by the addresses of their routes."""
    routes = [route for route in routes_of(service.spec.labels) if route.port]
    ports = {route.port for route in routes}
    if not ports or service.spec.is_stopped:
        return {}
    cause = problem_of(state, service, now)
    of_ports = {port: _of_port(state, service, port, cause) for port in sorted(ports)}
    problems = {
        route.address: of_ports[route.port] or _of_requests(state, service, route)
        for route in routes
    }
    return {address: problem for address, problem in problems.items() if problem is not None}


def add_outage_metrics(page: MetricsPage, state: ClusterState) -> None:
    """Add whether each domain answers, if the proxy is deployed."""
    proxy = proxy_service(state)
    if proxy is None:
        return
    has_proxy = _serves(state, proxy)
    for service, route, holder in claimed_routes(state):
        if holder is service and route.port and not service.spec.is_stopped:
            answers = any(task.answers_on(route.port) for task in live_tasks(state, service))
            answers = answers and route.address not in service.failing_addresses
            answers = answers and route.address not in looping_domains(state, service)
            labels = (route.address, service.spec.name, stack_of(service.spec.labels))
            page.add(of_managers.DOMAIN_UP, has_proxy and answers, *labels)


def _of_proxy(state: ClusterState, addresses: Sequence[str], now: Timestamp) -> Iterator[Finding]:
    proxy = proxy_service(state)
    if proxy is None or proxy.spec.is_stopped:
        text = f"{_no_answer(addresses)}, as the reverse proxy is not started"
        found = finding("warning", "services.proxy-down", None, text, "stack proxy up")
        yield found.about(domains=addresses)
    elif not _serves(state, proxy):
        text = f"{_no_answer(addresses)}, as the reverse proxy has no healthy task"
        severity: Severity = "warning" if is_starting(state, proxy, now) else "error"
        found = finding(severity, "services.proxy-down", None, text, f"stack ps {STACK}")
        yield found.about(domains=addresses)


def _of_service(
    state: ClusterState, service: Service, routes: Sequence[HttpRoute], now: Timestamp
) -> Iterator[Finding]:
    name = service.spec.name
    problems = domain_problems(state, service, now)
    groups: dict[DomainProblem, list[str]] = {}
    for route in sorted(routes, key=lambda route: route.address):
        if route.address in problems:
            groups.setdefault(problems[route.address], []).append(route.address)
    for number, (problem, addresses) in enumerate(groups.items()):
        effect = _no_answer(addresses) if problem.is_silent else f"{_named(addresses)} may fail"
        text = f"{effect}, as service {name} {problem.reason}"
        key = addresses[0] if number else name
        severity = problem.severity
        if severity == "error" and _is_of_preview(state, service):
            severity = "warning"
        found = finding(severity, "services.domains", None, text, problem.remedy)
        found = found.about(services=[name], domains=addresses, key=key)
        yield replace(found, affects_visitors=severity == "note")


def _of_port(
    state: ClusterState, service: Service, port: int, cause: Reason | None
) -> DomainProblem | None:
    tasks = live_tasks(state, service)
    answers = any(task.answers_on(port) for task in tasks)
    is_silent = not any(one.is_serving and port not in one.status.closed_ports for one in tasks)
    if cause is not None and cause.severity and cause.code == "dependency":
        severity = "warning" if is_silent and cause.severity == "note" else cause.severity
        return DomainProblem(severity, is_silent, cause.summary, cause.remedy)
    if answers:
        return None
    if (
        cause is not None
        and cause.code == "busy"
        and any(port in t.status.busy_ports for t in tasks)
    ):
        return DomainProblem("warning", is_silent=False, reason=cause.summary, remedy=cause.remedy)
    reason = "has no healthy task"
    remedy = f"see why: `stack service ps {service.spec.name}`"
    if is_silent and any(port in task.status.closed_ports for task in tasks):
        reason = f"accepts no connections on port {port}"
    has_failed = cause is not None and cause.severity != "note"
    if is_silent and not has_failed and any(not task.status.is_unhealthy for task in tasks):
        return DomainProblem("warning", is_silent, f"{reason} yet", remedy)
    return DomainProblem("error", is_silent, reason, remedy)


def _of_requests(state: ClusterState, service: Service, route: HttpRoute) -> DomainProblem | None:
    if route.address in looping_domains(state, service):
        reason = "only redirects to itself"
        return DomainProblem("error", is_silent=False, reason=reason, remedy=LOOP_REMEDY)
    if route.address not in service.failing_addresses:
        return None
    reason = "answers most requests with a server error"
    culprit = service
    for backend in needed_services(state, service, ALL_KINDS):
        if any(task.status.closed_ports for task in live_tasks(state, backend)):
            culprit = backend
            reason += f", while {backend.spec.name} accepts no connections"
            break
    remedy = f"see why: `stack service logs {culprit.spec.name}`"
    return DomainProblem("error", is_silent=False, reason=reason, remedy=remedy)


def _serves(state: ClusterState, service: Service) -> bool:
    return up_since(state, service) is not None


def _is_of_preview(state: ClusterState, service: Service) -> bool:
    return is_preview(state, stack_of(service.spec.labels))


def _no_answer(addresses: Sequence[str]) -> str:
    verb = "does" if len(addresses) == 1 else "do"
    return f"{_named(addresses)} {verb} not answer"


def _named(addresses: Sequence[str]) -> str:
    noun = "domain" if len(addresses) == 1 else "domains"
    return f"{noun} {name_some(addresses, _MOST_NAMED)}"
