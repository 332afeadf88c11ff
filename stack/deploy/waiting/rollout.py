"""Follows a deployment that the managers watch (``--atomic``) until it has succeeded or failed.

The API calls such a deployment a rollout. Its state is "held" if it has succeeded, and "going back"
while it is rolled back.
"""

from collections.abc import Callable, Collection

from stack.deploy.events import AnyEvent, FailureEvent, WarningEvent
from stack.deploy.poller import INTERVAL_S, Poller
from stack.deploy.waiting.converge import Notified, notify_changes, read_progress
from stack.deploy.waiting.deployment_status import consequence
from stack.deploy.waiting.failure_details import failure_events, removed_task_events
from stack.deploy.waiting.new_domains import new_domain_warnings
from stack.deploy.waiting.progress import failed_task
from stack.deploy.waiting.unawaited_jobs import unawaited_job_warnings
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
) -> bool:
    """Wait until a deployment has succeeded, and notify of its progress and of failed tasks.

    `seen` is what had ended before; see `list_ended`.  Without `timeout_s` only the managers'
    timeout counts.

    Returns:
        Whether all domains answer. The managers do not wait for a domain that has never answered
        unless the deployment changes its service.

    Raises:
        RolledBack: it failed, and all services have returned to the previous revision.
        Unschedulable: the first deployment found no node; what it created was removed.
        TimedOut: the first deployment took too long, and what it created was removed; or
            `timeout_s` has passed.
        NotConverged: it failed otherwise, or another client has deployed or removed the stack.
    """
    watch = RolloutWatch(client, stack, revision, seen, notify, poller)
    began = poller.now()
    while not watch.look():
        if watch.was_reached and timeout_s is not None and poller.now() - began > timeout_s:
            raise TimedOut(f"revision {revision} is not decided after {timeout_s:g} s")
        poller.sleep(INTERVAL_S)
    return not watch.has_silent_domain


class RolloutWatch:
    """Takes single looks at a rollout, so that a caller can follow several side by side.

    Attributes:
        was_reached: whether the managers have answered the last look.
        is_up: whether all services ran then, although perhaps not yet for long enough.
        has_silent_domain: whether a domain did not reach one of its tasks then.
    """

    def __init__(
        self,
        client: EngineClient,
        stack: str,
        revision: int,
        seen: Collection[str],
        notify: Callable[[AnyEvent], None],
        poller: Poller,
    ) -> None:
        self.was_reached = False
        self.is_up = False
        self.has_silent_domain = False
        self._client = client
        self._stack = stack
        self._revision = revision
        self._seen = seen
        self._notify = notify
        self._poller = poller
        self._notified: Notified = {}
        self._has_failed = False
        self._reached_at = poller.now()

    def look(self) -> bool:
        """Notify of news, and return whether it has succeeded; raise as `follow_rollout` does."""
        client = self._client
        self.was_reached = False
        try:
            rollout = client.stack(self._stack).get("Rollout") or {}
            if rollout.get("State") == "going back":
                self._notify_failure_once(rollout)
            services = read_progress(client, self._stack, self._seen)
            notify_changes(services, self._notified, self._notify)
        except NotFound:
            raise NotConverged(f"stack {self._stack} was removed during the deployment") from None
        except EngineUnreachable, Unavailable:
            if self._poller.now() - self._reached_at > _UNREACHABLE_TIMEOUT_S:
                raise
            return False
        self.was_reached = True
        self._reached_at = self._poller.now()
        self.is_up = not self._has_failed and all(service.facts.is_up for service in services)
        self.has_silent_domain = any(service.facts.silent for service in services)
        if rollout.get("Revision") != self._revision:
            raise NotConverged(f"another client deployed stack {self._stack} in the meantime")
        if rollout["State"] == "held":
            for warning in new_domain_warnings(services):
                self._notify(warning)
            for warning in unawaited_job_warnings(services, client.now_s):
                self._notify(warning)
            return True
        if rollout["State"] not in UNDECIDED:
            self._notify_failure_once(rollout)
            raise _error_of(rollout)
        return False

    def _notify_failure_once(self, rollout: Json) -> None:
        if not self._has_failed:
            self._has_failed = True
            _notify_failure(self._client, rollout, self._notify)


def _notify_failure(
    client: EngineClient, rollout: Json, notify: Callable[[AnyEvent], None]
) -> None:
    for event in _failure_details(client, rollout):
        notify(event)
    notify(WarningEvent(message=f"{rollout['Reason']}: {consequence(rollout['Former'])}"))


def _failure_details(client: EngineClient, rollout: Json) -> list[FailureEvent]:
    if not (task_id := rollout.get("Task")):
        return []
    try:
        task = client.task(task_id)
        name = client.service(task["ServiceID"])["Spec"]["Name"]
    except NotFound:  # the managers have already removed what a first deployment had created
        return removed_task_events(client, task_id, rollout["Reason"])
    failed = failed_task(name, task)
    if not task["Status"].get("Err"):  # it found no node, and lost that error when it was shut down
        failed = failed._replace(reason=rollout["Reason"].removeprefix(f"{name}: "))
    return list(failure_events(client, [failed]))


def _error_of(rollout: Json) -> NotConverged:
    former = rollout["Former"]
    reason = rollout["Reason"]
    if rollout["State"] == "stuck":
        return NotConverged(reason)
    if former:
        return RolledBack(f"{reason}; all services are back at revision {former}")
    kinds = {"unschedulable": Unschedulable, "timed out": TimedOut}
    return kinds.get(rollout["Failure"], NotConverged)(f"{reason}; what it had created was removed")
