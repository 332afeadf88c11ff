"""Finds services whose tasks do not run, keep failing, or get poor limits from engines; pure.

`diagnosis` adds these findings to those about nodes. A service is judged by the rules for
deployments (`cluster.orchestrator.rollout_outcome`), as if it had been deployed ten minutes ago.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from operator import itemgetter
from typing import Final

from cluster.dispatcher.node_queries import Response
from cluster.locality.homes import homes_of
from cluster.model.diagnosis import Finding, NodeDiagnosis, Severity, TaskLimits, finding
from cluster.model.hooks import IS_RUNNING
from cluster.model.ids import NodeId, ServiceId, TaskId
from cluster.model.node import Node
from cluster.model.stack import Rollout, stack_of
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.rollout_outcome import service_facts
from cluster.store.state import ClusterState
from stack.engine_api.rollout_rules import (
    MOST_CRASHES,
    NOT_HEALTHY_YET,
    PAUSED,
    RESTART_LOOP,
    RESTART_LOOP_REMEDY,
    ServiceFacts,
    TaskFacts,
)
from stack.engine_api.well_known import FREE_SPACE

MINUTES: Final = 10
"""Failures of tasks that run again count for so long."""

_ENDS: Final = frozenset({TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED})
_HAS_REMEDY: Final = re.compile(
    "`stack (volume|backup|node rm) |--with-registry-auth|pull_policy is never|no room for image"
    "|keeps the options|still writes to volume|bind source path does not exist"
    "|network of that name already"
)
_REMEDIES: Final = (
    ("disk nearly full", FREE_SPACE),
    ("no suitable node", "bring nodes back, add some, or change its placement and reservations"),
    ("no space left on device", FREE_SPACE),
    ("pull access denied", "check the image's name, and deploy with --with-registry-auth"),
    ("No such image", "check the image's name, and deploy with --with-registry-auth"),
    ("manifest", "check the image's name and tag"),
)

LARGE_LOG_BYTES: Final = 500_000_000
"""Engines set no limit by default, so a smaller log is no reason to warn."""


def service_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield a finding for each service that does not run as requested."""
    began_at = Timestamp(max(0, now - MINUTES * 60 * SECOND_NS))
    recent = Rollout(revision=0, former=0, began_at=began_at, timeout_ns=0, stable_ns=0)
    for service in state.services:
        update = service.update_status
        is_paused = update is not None and update.state in PAUSED
        tasks = state.tasks.each("service", service.id)
        if not is_paused and not any(t.status.error or t.status.state in _ENDS for t in tasks):
            continue  # alerts ask often, and the facts of many tasks take long
        facts = service_facts(state, service, recent, now)._replace(update="", update_message="")
        if update is not None and is_paused:
            facts = facts._replace(update=update.state, update_message=update.message)
        if facts.stopped:
            remedy = f"stack service rollback {facts.name}"
            if stack := stack_of(service.spec.labels):  # its previous spec may have failed too
                remedy = f"roll back as 'stack status {stack}' says"
            if facts.is_filled or any(task.state == "running" for task in facts.tasks):
                yield _finding(state, facts, "warning", facts.stopped, remedy, facts.culprits)
            else:
                text = f"no task is running, and {facts.stopped}"
                yield _finding(state, facts, "error", text, remedy, facts.culprits)
        elif facts.loops and not (facts.hopeless or facts.unplaced):
            yield _finding(state, facts, "warning", RESTART_LOOP, RESTART_LOOP_REMEDY, ())
        elif not facts.is_done:
            yield from _not_running(state, facts)
        elif facts.crashes >= MOST_CRASHES:
            text = f"a task has failed {facts.crashes} times within {MINUTES} minutes"
            text += f": {facts.failed[-1].error or facts.failed[-1].message}"
            yield _finding(state, facts, "warning", text, _remedy(facts, text), facts.failed)


def limit_findings(
    state: ClusterState, responses: Mapping[NodeId, Response[NodeDiagnosis]]
) -> Iterator[Finding]:
    """Yield warnings about the limits that nodes report of their tasks."""
    reported: dict[str, list[tuple[Node, TaskLimits]]] = {}
    for node in sorted(state.nodes, key=lambda node: node.shown_name):
        limits = responses[node.id].content.limits if node.id in responses else {}
        for service_id, one in limits.items():
            if service := state.service(ServiceId(service_id)):
                reported.setdefault(service.spec.name, []).append((node, one))
    for name, found in reported.items():
        for node, one in found:
            if one.log_bytes >= LARGE_LOG_BYTES:
                text = f"service {name}: a log has {one.log_bytes // 1_000_000} MB and no limit"
                remedy = "deploy it with logging: {options: {max-size: 50m}}"
                yield finding("warning", "engine", node, text, remedy)
        files = sorted(
            ((one.open_files, n) for n, one in found if one.open_files), key=itemgetter(0)
        )
        if files and files[0][0] != files[-1][0]:
            (least, node), (most, other) = files[0], files[-1]
            text = f"service {name}: may open {least} files here, and {most} on {other.shown_name}"
            remedy = f"deploy it with ulimits: {{nofile: {least}}}"
            yield finding("warning", "engine", node, text, remedy)


def _not_running(state: ClusterState, facts: ServiceFacts) -> Iterator[Finding]:
    starting = {task.place for task in facts.tasks if _is_starting(task)}
    with_error = [t for t in facts.tasks if t.is_present and t.error and t.place not in starting]
    culprits = facts.recoverable or facts.hopeless or facts.failed or facts.unplaced or with_error
    if not culprits:  # it is starting
        return
    last = culprits[-1]
    text = f"{facts.filled} of {facts.wanted or 0} tasks run: {last.error or last.message}"
    holds = (f"volume {name} {h.hold.reason}" for name, h in homes_of(state).items() if h.hold)
    severity: Severity = "note" if any(hold in text for hold in holds) else "error"  # as in a drain
    yield _finding(state, facts, severity, text, _remedy(facts, text), culprits)


def _is_starting(task: TaskFacts) -> bool:
    is_free_of_errors = not task.error or task.error.endswith(IS_RUNNING)
    is_free_of_errors |= task.error.startswith(NOT_HEALTHY_YET)
    return task.is_present and task.is_wanted and task.is_new and is_free_of_errors


def _remedy(facts: ServiceFacts, text: str) -> str:
    if "unhealthy container" in text or NOT_HEALTHY_YET in text:  # logs lack the check's output
        return "fix what its health check reports, or the check, and deploy again"
    known = (remedy for sign, remedy in _REMEDIES if sign in text)
    return "" if _HAS_REMEDY.search(text) else next(known, f"stack logs {facts.name}")


def _finding(
    state: ClusterState,
    facts: ServiceFacts,
    severity: Severity,
    text: str,
    remedy: str,
    culprits: Sequence[TaskFacts],
) -> Finding:
    """Return a finding on the node of the last culprit."""
    task = state.task(TaskId(culprits[-1].id)) if culprits else None
    node_id = task.node_id if task is not None else NodeId("")
    node = state.node(node_id)
    shown = node.shown_name if node is not None else node_id
    if task is not None:  # the message of an update has the ID
        text = text.replace(f"task {task.id}", f"task {facts.name}.{task.slot or shown}")
    subject = f"/services/{facts.name}"  # of no node, as the next task may fail on another
    text = f"service {facts.name}: {text}"
    return Finding(severity, "services", node_id, shown, text, remedy, subject)
