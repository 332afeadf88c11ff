"""Follows a deployment that the managers watch (``--atomic``) until it has succeeded or failed.

The API calls such a deployment a rollout. Its state is "held" if it has succeeded, and "going back"
while it is rolled back.
"""

from collections.abc import Callable, Collection

from stack.deploy.converge import Notified, notify_changes, read_progress
from stack.deploy.deployment_status import consequence
from stack.deploy.events import AnyEvent, WarningEvent
from stack.deploy.failure_details import failure_events
from stack.deploy.poller import INTERVAL_S, Poller
from stack.deploy.progress import FailedTask, failed_task
from stack.deploy.unawaited_jobs import unawaited_job_warnings
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.rollout_rules import UNDECIDED
from stack.errors import (
    EngineUnreachable,
    NotConverged,
    NotFound,
    RolledBack,
    TimedOut,
    Unavailable,
    Unschedulable,
)

_UNREACHABLE_TIMEOUT_S = 60.0  # how long all managers may be unreachable


def follow_rollout(
    client: EngineClient,
    stack: str,
    revision: int,
    seen: Collection[str],
    notify: Callable[[AnyEvent], None],
    poller: Poller,
    timeout_s: float | None = None,
) -> None:
    """Wait until a deployment has succeeded, and notify of its progress and of failed tasks.

    `seen` is what had ended before; see `list_ended`.  Without `timeout_s` only the managers'
    timeout counts.

    Raises:
        RolledBack: it failed, and all services have returned to the previous revision.
        Unschedulable: the first deployment found no node; what it created was removed.
        TimedOut: the first deployment took too long, and what it created was removed; or
            `timeout_s` has passed.
        NotConverged: it failed otherwise, or another client has deployed or removed the stack.
    """
    notified: Notified = {}
    failure: Json = {}
    began = reached_at = poller.now()
    while True:
        try:
            rollout = client.stack(stack).get("Rollout") or {}
            if rollout.get("State") == "going back" and not failure:
                failure = rollout
                _notify_failure(client, rollout, notify)
            services = read_progress(client, stack, seen)
            notify_changes(services, notified, notify)
            reached_at = poller.now()
        except NotFound:
            raise NotConverged(f"stack {stack} was removed during the deployment") from None
        except (EngineUnreachable, Unavailable):
            if poller.now() - reached_at > _UNREACHABLE_TIMEOUT_S:
                raise
            poller.sleep(INTERVAL_S)
            continue
        if rollout.get("Revision") != revision:
            raise NotConverged(f"another client deployed stack {stack} in the meantime")
        if rollout["State"] == "held":
            for warning in unawaited_job_warnings(services, client.now_s):
                notify(warning)
            return
        if rollout["State"] not in UNDECIDED:
            if not failure:
                _notify_failure(client, rollout, notify)
            raise _error_of(rollout)
        if timeout_s is not None and poller.now() - began > timeout_s:
            raise TimedOut(f"revision {revision} is not decided after {timeout_s:g} s")
        poller.sleep(INTERVAL_S)


def _notify_failure(
    client: EngineClient, rollout: Json, notify: Callable[[AnyEvent], None]
) -> None:
    for event in failure_events(client, _culprits(client, rollout)):
        notify(event)
    notify(WarningEvent(message=f"{rollout['Reason']}: {consequence(rollout['Former'])}"))


def _culprits(client: EngineClient, rollout: Json) -> tuple[FailedTask, ...]:
    if not (task_id := rollout.get("Task")):
        return ()
    try:
        task = client.task(task_id)
        name = client.service(task["ServiceID"])["Spec"]["Name"]
    except NotFound:
        return ()
    failed = failed_task(name, task)
    if not task["Status"].get("Err"):  # it found no node, and lost that error when it was shut down
        failed = failed._replace(reason=rollout["Reason"].removeprefix(f"{name}: "))
    return (failed,)


def _error_of(rollout: Json) -> NotConverged:
    former = rollout["Former"]
    reason = rollout["Reason"]
    if rollout["State"] == "stuck":
        return NotConverged(reason)
    if former:
        return RolledBack(f"{reason}; all services are back at revision {former}")
    kinds = {"unschedulable": Unschedulable, "timed out": TimedOut}
    return kinds.get(rollout["Failure"], NotConverged)(f"{reason}; what it had created was removed")
