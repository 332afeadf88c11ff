"""Converts the conditions of services, and the verdict of a wait for them."""

from typing import Any

from cluster.conditions.condition import Condition
from cluster.conditions.reasons import Reason
from cluster.conditions.verdicts import Failure, Succeeded, Undecided, Verdict
from cluster.model.tasks.explanations import explain
from cluster.store.state import ClusterState
from stack.engine_api.conditions import OF_A_TASK
from stack.engine_api.redaction import redacted


def condition_json(state: ClusterState, condition: Condition) -> dict[str, Any]:
    """Return a condition; docs/reference/conditions.md describes its members."""
    shown: dict[str, Any] = {
        "Phase": condition.phase,
        "Running": condition.running,
        "Wanted": condition.wanted,
        "Former": condition.former,
        "IsJob": condition.is_job,
        "WaitsFor": condition.waits_for,
        "Wait": condition.wait_ns,
        "Warnings": list(condition.warnings),
        "IsGivenUp": condition.is_given_up,
        "CanResume": condition.can_resume,
    }
    if condition.reason is not None:
        shown["Reason"] = _reason_json(state, condition.reason)
    return shown


def problem_json(reason: Reason) -> dict[str, Any]:
    """Return the reason of a service that does not serve; it is an error if no task is well."""
    is_lesser = reason.severity == "error" and reason.is_degraded
    return {
        "Kind": reason.code,
        "Severity": "warning" if is_lesser else reason.severity,
        "Summary": reason.summary,
        "Cause": redacted(reason.cause),  # the engine may quote a command or mount options
        "Remedy": reason.remedy,
    }


def verdict_json(verdict: Verdict) -> dict[str, Any]:
    """Return how a wait has ended, or what the next request must repeat."""
    match verdict:
        case Succeeded():
            return {"State": "succeeded"}
        case Undecided():
            return {"State": "undecided", "Steady": verdict.steady_since}
        case Failure():
            return {
                "State": "rolled back" if verdict.is_rolled_back else "failed",
                "Failure": verdict.kind,
                "Reason": verdict.reason,
                "Task": verdict.task_id,
            }


def _reason_json(state: ClusterState, reason: Reason) -> dict[str, Any]:
    """Return a reason; `Text` is its line, and `Explanation` the same for people."""
    cause = redacted(reason.cause)
    text = ": ".join(filter(None, (reason.summary, cause)))
    if reason.code == "loop":  # no task has failed, so no next step is shown
        text += f": {reason.remedy}"
    explanation = text
    next_step = ""
    task = state.task(reason.task_id)
    if reason.code in OF_A_TASK and task is not None and cause:
        explained = explain(task.status)
        text = cause
        explanation = redacted(explained.cause) if reason.cause == task.status.error else cause
        next_step = explained.next_step
    node = state.node(reason.node_id)
    return {
        "Code": reason.code,
        "Severity": reason.severity,
        "IsDegraded": reason.is_degraded,
        "Summary": reason.summary,
        "Cause": cause,
        "Remedy": reason.remedy,
        "Text": text,
        "Explanation": explanation,
        "NextStep": next_step,
        "Task": reason.task_id,
        "Node": node.shown_name if node is not None else "",
        "Services": list(reason.services),
    }
