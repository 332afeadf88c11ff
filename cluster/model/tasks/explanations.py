"""Explains the error of a task to people, by its reason: what has happened, and what comes next.

The error itself keeps Docker's words, because scripts and clients match them. The API serves the
explanation beside it, and the doctor gives the same advice.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from cluster.model.tasks.task import TaskStatus
from stack.engine_api.rollout_rules import LOST_WITH_ENGINE
from stack.engine_api.task_reasons import TaskReason
from stack.engine_api.well_known import FREE_SPACE
from stack.engine_api.wording import as_sentence, counted


class Explanation(NamedTuple):
    """The error of a task for people.

    Attributes:
        cause: a clause that can follow the name of the task or its service.
        next_step: sentences on what the cluster will do or the user should; "" if `cause` has
            that already, or nothing is known.
    """

    cause: str
    next_step: str = ""


_NO_NODE: Final = "no node can run it"
_EXITED: Final = "its program exited with code {exit_code}"
_CHECK_FAILED: Final = "its health check failed"

_LEADS: Final[Mapping[TaskReason, str]] = {
    "no-node": _NO_NODE,
    "nodes-unavailable": _NO_NODE,
    "no-resources": _NO_NODE,
    "unmet-constraints": _NO_NODE,
    "host-port-in-use": _NO_NODE,
    "disks-full": _NO_NODE,
    "unhealthy": _CHECK_FAILED,
    "stopped-unhealthy": _CHECK_FAILED,  # its exit code only shows that it was told to stop
    "exited": _EXITED,
    "fenced": _EXITED,
    "out-of-memory": "it ran out of memory",
    "lost-with-engine": f"it {LOST_WITH_ENGINE}",
}
"""The words before `TaskStatus.detail` in a cause."""

_ADVICE: Final[Mapping[TaskReason, str]] = {
    "waiting": "it starts by itself when that is over",
    "no-node": "bring nodes back, add some, or change its placement and reservations",
    "nodes-unavailable": "bring nodes back, add some, or change its placement",
    "no-resources": "lower its deploy.resources.reservations, or add a node",
    "unmet-constraints": (
        "change its deploy.placement.constraints, or label or add a node that meets them"
    ),
    "host-port-in-use": "publish another port, run fewer replicas, or add a node",
    "disks-full": FREE_SPACE,
    "no-space": FREE_SPACE,
    "no-image": "check the image's name, and deploy with --with-registry-auth",
    "no-program": "check its command, entrypoint and image",
    "port-taken": "stop what uses that port, or publish another one",
    "stopped-unhealthy": "fix what its health check reports, or the check, and deploy again",
    "out-of-memory": "raise its memory limit if it has one, or free memory on its node",
    "lost-with-engine": "it starts again by itself if its restart policy allows that",
}
"""Where a reason has no advice, the error has its own, or only the task's log can tell."""


def explain(status: TaskStatus) -> Explanation:
    """Explain the error of a task; an error without a reason is its own cause."""
    exit_code = status.container.exit_code if status.container is not None else 0
    lead = _LEADS.get(status.reason, "").format(exit_code=exit_code)
    cause = ": ".join(filter(None, (lead, status.detail))) or status.error
    next_step = as_sentence(advice_for(status))
    if status.failover_after_s:
        delay = _duration(status.failover_after_s)
        next_step = (
            f"It returns by itself soon after that node has been down for {delay}, with the data"
            f" of its backup. {as_sentence(f'{status.remedy} by hand')}"
        )
    elif status.reason == "data-restorable":
        next_step = f"It waits until that data is back or restored. {next_step}"
    return Explanation(cause, next_step)


def advice_for(status: TaskStatus) -> str:
    """Return a clause on what helps after the error of a task; "" if nothing can be added."""
    return status.remedy or _ADVICE.get(status.reason, "")


def _duration(seconds: int) -> str:
    minutes, rest = divmod(seconds, 60)
    return counted(seconds, "second") if rest else counted(minutes, "minute")
