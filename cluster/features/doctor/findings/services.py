"""Finds services whose tasks do not run, keep failing, or get poor limits from engines; pure.

The module `cluster` adds these findings to those about nodes. A service is judged by the rules for
deployments (`cluster.orchestrator.rollout_outcome`), as if it had been deployed ten minutes ago.
If `cluster.orchestrator.service_problems` knows a present cause, that comes first.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from cluster.dispatcher.node_queries import Response
from cluster.locality.homes import homes_of
from cluster.locality.service_needs import EXCUSING, needed_services
from cluster.model.ids import NodeId, ServiceId, TaskId
from cluster.model.messages.diagnosis import Finding, NodeDiagnosis, Severity, TaskLimits, finding
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import Rollout, stack_of
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.rollout_outcome import service_facts
from cluster.orchestrator.service_problems import (
    MINUTES,
    ServiceProblem,
    service_problem,
    was_replaced_as_unhealthy,
)
from cluster.orchestrator.update_failures import is_in_progress
from cluster.store.outages import live_tasks, up_since, working_tasks
from cluster.store.state import ClusterState
from stack.engine_api import docker_phrases, phrases
from stack.engine_api.rollout_rules import (
    LOST_WITH_ENGINE,
    MOST_CRASHES,
    PAUSED,
    RESTART_LOOP,
    RESTART_LOOP_REMEDY,
    ServiceFacts,
    TaskFacts,
)
from stack.engine_api.task_errors import advice_for, without_offer

_ENDS: Final = frozenset({TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED})

LARGE_LOG_BYTES: Final = 500_000_000
"""Engines set no limit by default, so a smaller log is no reason to warn."""


class _Reported(NamedTuple):
    """The limits that one node reports for the tasks of a service."""

    node: Node
    limits: TaskLimits


def service_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield a finding for each service that does not run as requested."""
    down = {node.id: node for node in state.nodes if node.status.state == "down"}
    for service in state.services:
        problem = service_problem(state, service, now)
        if problem is not None and problem.kind == "node":
            problem = None  # the node has one finding for all its services
        if problem is not None and problem.severity != "note" and not _is_paused(service):
            yield _of_problem(state, service, problem)
        elif failures := list(_failure_findings(state, service, down, now)):
            yield from failures
        elif problem is not None and problem.kind != "starting":
            yield _of_problem(state, service, problem)


def database_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a warning for each mounted SQLite file whose log is not kept with it."""
    with_mounts = (one for one in state.services if one.spec.task_template.container.mounts)
    tasks = (task for one in with_mounts for task in state.tasks.each("service", one.id))
    running = (task for task in tasks if task.status.unsafe_databases and task.is_active)
    users = {one: task for task in running for one in task.status.unsafe_databases}
    for database, task in users.items():
        text = f"service {database.problem}"
        found = finding(
            "warning", "volumes.sqlite", state.node(task.node_id), text, database.remedy
        )
        yield found.about(services=[task.service_name], key=database.problem)


def limit_findings(
    state: ClusterState, responses: Mapping[NodeId, Response[NodeDiagnosis]]
) -> Iterator[Finding]:
    """Yield warnings about the limits that nodes report of their tasks."""
    by_service: dict[str, list[_Reported]] = {}
    for node in sorted(state.nodes, key=lambda node: node.shown_name):
        limits_by_id = responses[node.id].content.limits if node.id in responses else {}
        for service_id, limits in limits_by_id.items():
            if service := state.service(ServiceId(service_id)):
                by_service.setdefault(service.spec.name, []).append(_Reported(node, limits))
    for name, reports in by_service.items():
        yield from _large_logs(name, reports)
        yield from _unequal_open_files(name, reports)


def _large_logs(name: str, reports: Sequence[_Reported]) -> Iterator[Finding]:
    for node, limits in reports:
        if limits.log_bytes >= LARGE_LOG_BYTES:
            text = f"service {name}: a log has {limits.log_bytes // 1_000_000} MB and no limit"
            remedy = "deploy it with logging: {options: {max-size: 50m}}"
            yield finding("warning", "engine.large-log", node, text, remedy).about(services=[name])


def _unequal_open_files(name: str, reports: Sequence[_Reported]) -> Iterator[Finding]:
    """Warn on the node where a service may open the fewest files, if another allows more."""
    known = [report for report in reports if report.limits.open_files]
    if not known:
        return
    known.sort(key=lambda report: report.limits.open_files)
    lowest = known[0]
    highest = known[-1]
    least = lowest.limits.open_files
    most = highest.limits.open_files
    if least != most:
        other = highest.node.shown_name
        text = f"service {name}: may open {least} files here, and {most} on {other}"
        remedy = f"deploy it with ulimits: {{nofile: {least}}}"
        found = finding("warning", "engine.open-files", lowest.node, text, remedy)
        yield found.about(services=[name])


def _is_paused(service: Service) -> bool:
    return service.update_status is not None and service.update_status.state in PAUSED


def _of_problem(state: ClusterState, service: Service, problem: ServiceProblem) -> Finding:
    name = service.spec.name
    node = state.node(problem.node_id)
    severity = problem.severity
    if severity == "warning" and _lacks_replica(state, service):
        severity = "error"  # as for a replica that has crashed
    return Finding(
        severity=severity,
        check="services",
        node_id=problem.node_id,
        node=node.shown_name if node is not None else "",
        text=": ".join(filter(None, (f"service {name}", problem.summary, problem.cause))),
        remedy=problem.remedy,
        subject=_subject(name),
        services=(name,),
        affects_visitors=problem.severity == "note" and _is_serving(state, service),
    )


def _lacks_replica(state: ClusterState, service: Service) -> bool:
    wanted = service.spec.replicas
    if service.spec.is_global:
        wanted = len({task.place for task in live_tasks(state, service)})
    return len({task.place for task in working_tasks(state, service)}) < wanted


def _is_serving(state: ClusterState, service: Service) -> bool:
    return any(task.is_serving for task in state.tasks.each("service", service.id))


def _failure_findings(
    state: ClusterState, service: Service, down: Mapping[NodeId, Node], now: Timestamp
) -> Iterator[Finding]:
    """Yield a finding if the tasks of a service do not start or have failed, or its update has."""
    tasks = state.tasks.each("service", service.id)
    lost_node = _lost_node(state, service, down) if down else None
    has_trouble = any(t.status.error or t.status.state in _ENDS for t in tasks)
    if not (_is_paused(service) or has_trouble or lost_node):
        return  # alerts ask often, and the facts of many tasks take long
    facts = _recent_facts(state, service, now)
    if facts.stopped:
        yield _paused_update(state, service, facts)
    elif facts.loops and not (facts.hopeless or facts.unplaced):
        yield _finding(state, facts, "warning", RESTART_LOOP, RESTART_LOOP_REMEDY, ())
    elif not facts.is_done:
        if problem := _not_running(state, facts) or _down_with(lost_node, facts):
            yield problem
    elif facts.crashes >= MOST_CRASHES and not _has_lacked_dependency(state, service, facts):
        text = f"a task has failed {facts.crashes} times within {MINUTES} minutes"
        text += f": {facts.failed[-1].error or facts.failed[-1].message}"
        yield _finding(state, facts, "warning", text, _remedy(state, facts, text), facts.failed)
    elif crashes := _crashes_after_update(state, service, facts):
        text = f"a task has failed soon after its update: {crashes[-1].error}"
        yield _finding(state, facts, "warning", text, _remedy(state, facts, text), crashes)


def _recent_facts(state: ClusterState, service: Service, now: Timestamp) -> ServiceFacts:
    """Describe the last `MINUTES` of a service; a task replaced as unhealthy has failed."""
    began_at = Timestamp(max(0, now - MINUTES * 60 * SECOND_NS))
    recent = Rollout(revision=0, former=0, began_at=began_at, timeout_ns=0, stable_ns=0)
    facts = service_facts(state, service, recent, now)
    stored = state.tasks.each("service", service.id)
    replaced = {task.id for task in stored if was_replaced_as_unhealthy(task)}
    tasks = (one._replace(state="failed") if one.id in replaced else one for one in facts.tasks)
    facts = facts._replace(tasks=tuple(tasks), update="", update_message="")
    update = service.update_status
    if update is not None and _is_paused(service):
        facts = facts._replace(update=update.state, update_message=update.message)
    return facts


def _paused_update(state: ClusterState, service: Service, facts: ServiceFacts) -> Finding:
    remedy = f"stack service rollback {facts.name}"
    if stack := stack_of(service.spec.labels):  # its previous spec may have failed too
        remedy = f"roll back as 'stack status {stack}' says"
    if facts.is_filled or up_since(state, service) is not None:
        return _finding(state, facts, "warning", facts.stopped, remedy, facts.culprits)
    lacking = "healthy" if _is_serving(state, service) else "running"
    text = f"no task is {lacking}, and {facts.stopped}"
    return _finding(state, facts, "error", text, remedy, facts.culprits)


def _not_running(state: ClusterState, facts: ServiceFacts) -> Finding | None:
    starting = {task.place for task in facts.tasks if _is_starting(task)}
    with_error = [t for t in facts.tasks if t.is_present and t.error and t.place not in starting]
    culprits = facts.recoverable or facts.hopeless or facts.unplaced or facts.failed or with_error
    if not culprits:  # it is starting
        return None
    last = culprits[-1]
    cause = without_offer(last.error) or last.message  # the stack has one finding with the offer
    text = f"{facts.filled} of {facts.wanted or 0} tasks run: {cause}"
    severity: Severity = "note" if _names_held_volume(state, text) else "error"
    return _finding(state, facts, severity, text, _remedy(state, facts, last.error), culprits)


def _lost_node(state: ClusterState, service: Service, down: Mapping[NodeId, Node]) -> Node | None:
    """Return the node of `down` with which a service has lost its last running task, if any."""
    tasks = state.tasks.each("service", service.id)
    nodes = [task.node_id for task in tasks if task.status.state is TaskState.RUNNING]
    return down[nodes[0]] if nodes and all(node_id in down for node_id in nodes) else None


def _down_with(node: Node | None, facts: ServiceFacts) -> Finding | None:
    """Return the finding of a service that was lost with a node, although no task has an error.

    Its next task may wait for a dependency, or it is a global service with no other node.
    """
    if node is None:
        return None
    text = f"service {facts.name}: no task is running: its node is down"
    remedy = f"bring the node back, or see why its task waits: stack service ps {facts.name}"
    subject = _subject(facts.name)
    return Finding(
        "error", "services", node.id, node.shown_name, text, remedy, subject, services=(facts.name,)
    )


def _has_lacked_dependency(state: ClusterState, service: Service, facts: ServiceFacts) -> bool:
    """Whether a service has crashed only until what it needs was back, as after a reboot."""
    times = (up_since(state, needed) for needed in needed_services(state, service, EXCUSING))
    back_s = max(filter(None, times), default=0) / SECOND_NS
    later = Counter(task.place for task in facts.failed if task.since_s > back_s)
    return later.total() < len(facts.failed) and max(later.values(), default=0) < MOST_CRASHES


def _crashes_after_update(
    state: ClusterState, service: Service, facts: ServiceFacts
) -> list[TaskFacts]:
    """Return the tasks that failed within `MINUTES` after the update of their service completed.

    The command has reported success by then, so the first crash counts. One during another update
    of the stack does not, as a program may exit while its database restarts.
    """
    update = service.update_status
    if not facts.failed or update is None or update.state != "completed":
        return []
    stack = stack_of(service.spec.labels)
    together = state.services.find("stack", stack) if stack else [service]
    updates = [one.update_status for one in together if one.update_status is not None]
    if any(map(is_in_progress, updates)):
        return []
    quiet_since_s = max(one.completed_at for one in updates) / SECOND_NS
    until_s = update.completed_at / SECOND_NS + MINUTES * 60
    own_faults = (task for task in facts.failed if task.message != LOST_WITH_ENGINE)
    return [task for task in own_faults if quiet_since_s < task.since_s < until_s]


def _names_held_volume(state: ClusterState, error: str) -> bool:
    """Whether an error says that a task only waits for a transfer of its volume, such as a move."""
    words = error.split()
    homes = homes_of(state).items()
    return any(home.hold and name in words and home.hold.reason in error for name, home in homes)


def _is_starting(task: TaskFacts) -> bool:
    """Whether a task is on its way: its error, if any, only says what it waits for."""
    is_waiting = (
        phrases.STEP_IS_RUNNING.ends(task.error)
        or phrases.NOT_HEALTHY_YET.begins(task.error)
        or phrases.PORT_CLOSED.begins(task.error)
    )
    has_no_error = is_waiting or not task.error
    return task.is_present and task.is_wanted and task.is_new and has_no_error


def _remedy(state: ClusterState, facts: ServiceFacts, text: str) -> str:
    """Return the advice for a text that ends with a task's error; "" if the error has its own."""
    advice = advice_for(text)
    return _logs_command(state, facts, text) if advice is None else advice


def _logs_command(state: ClusterState, facts: ServiceFacts, text: str) -> str:
    """Return the command that shows why tasks fail: the first failure, where nodes keep it."""
    tasks = filter(None, (state.task(TaskId(task.id)) for task in facts.failed))
    nodes = [state.node(task.node_id) for task in tasks]
    keep_logs = bool(nodes) and None not in nodes
    if keep_logs and docker_phrases.NON_ZERO_EXIT in text:
        return f"stack logs --first-failure {facts.name}"
    return f"stack logs {facts.name}"


def _finding(
    state: ClusterState,
    facts: ServiceFacts,
    severity: Severity,
    text: str,
    remedy: str,
    culprits: Sequence[TaskFacts],
) -> Finding:
    """Return a finding about a service, on the node of the last task in `culprits`."""
    task = state.task(TaskId(culprits[-1].id)) if culprits else None
    node_id = task.node_id if task is not None else NodeId("")
    node = state.node(node_id)
    shown = node.shown_name if node is not None else node_id
    if task is not None:  # the message of an update has the ID
        text = text.replace(f"task {task.id}", f"task {facts.name}.{task.slot or shown}")
    text = f"service {facts.name}: {text}"
    return Finding(
        severity,
        "services",
        node_id,
        shown,
        text,
        remedy,
        _subject(facts.name),
        services=(facts.name,),
    )


def _subject(name: str) -> str:
    return f"/services/{name}"  # of no node, as the next task may fail on another
