"""Waits until services run as requested, or have failed; the managers judge that.

A deployment is followed by `rollout` instead, as the leader watches it whatever becomes of the
command.
"""

import math
from collections.abc import Callable, Collection, Iterable
from typing import Final, NamedTuple

from stack.deploy.events import ServiceEvent, WarningEvent
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting.schedule_status import schedule_line
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service
from stack.engine_api.rollout_rules import LONGEST_ROLLOUT_S
from stack.errors import NotConverged, RolledBack, TimedOut, Unschedulable

Notify = Callable[[ServiceEvent | WarningEvent], None]
Notified = dict[str, ServiceEvent | WarningEvent]

STREAM_S: Final = 5.0
"""The managers send changes for so long. The connection is then free to renew a lease."""

_ERRORS: Final = {"unschedulable": Unschedulable, "timed out": TimedOut}

_VERDICT_S: Final = 10.0
"""How long after its timeout a wait still asks for the verdict, as during an election."""


class Mark(NamedTuple):
    """When a wait began for the managers, and from when on they count failures; in ns."""

    began: int
    since: int


def mark_now(client: EngineClient, service_ids: Collection[str]) -> Mark:
    """Return the mark for a wait that follows a change; a command gets it before that change."""
    shown = client.judge_wait({"services": ",".join(service_ids), "mark": "true"})
    return Mark(shown["Began"], shown["Since"])


def converge(
    client: EngineClient,
    service_ids: Collection[str],
    waiting: WaitOptions,
    notify: Notify,
    poller: Poller = Poller(),  # noqa: B008 (frozen)
    *,
    mark: Mark | None = None,
    is_deployment: bool = False,
    notified: Notified | None = None,
) -> None:
    """Wait until the services have run for `stable_s`, and no update of them is under way.

    Without a `mark`, failures count from now on. A domain that has never answered is tried for a
    while, and then gets a warning, unless the wait `is_deployment`.

    Raises:
        NotConverged: a task was rejected, kept failing or stayed unhealthy, or an update paused.
        RolledBack: the cluster has rolled an update back.
        Unschedulable: a task found no node for some seconds.
        TimedOut: `timeout_s` has passed.
    """
    query: Json = {
        "services": ",".join(service_ids),
        "timeout": nanoseconds(waiting.timeout_s),
        "stable": nanoseconds(waiting.stable_s),
        "all-domains": str(is_deployment).lower(),
        "follow": nanoseconds(STREAM_S),
        **(mark._asdict() if mark else {}),
    }
    notified = {} if notified is None else notified

    def follow() -> bool:
        return any(map(has_succeeded, client.follow_wait(query, poller.tick)))

    def has_succeeded(shown: Json) -> bool:
        if gone := set(service_ids) - {service["ID"] for service in shown["Services"]}:
            names = ", ".join(sorted(gone))
            raise NotConverged(f"services were removed during the deployment: {names}")
        notify_changes(shown["Services"], notified, notify)
        verdict = shown["Verdict"]
        query.update(began=shown["Began"], since=shown["Since"], steady=verdict.get("Steady", 0))
        if "Failure" in verdict:
            raise error_of(verdict, verdict["Reason"], is_undone=verdict["State"] == "rolled back")
        for warning in verdict.get("Warnings", ()):
            notify(WarningEvent(message=warning))
        if is_deployment and verdict.get("UnawaitedJobs"):
            notify(WarningEvent(message=_of_unawaited_jobs(verdict["UnawaitedJobs"])))
        return bool(verdict["State"] == "succeeded")

    def time_out() -> TimedOut:
        return TimedOut(f"not running after {waiting.timeout_s:g} s")

    limit_s = waiting.timeout_s + waiting.stable_s + _VERDICT_S
    poller.wait_until(follow, time_out, limit_s, is_stream=True)


def nanoseconds(seconds: float) -> int:
    """Return a time for the managers, which wait for a week at most."""
    return math.ceil(min(seconds, LONGEST_ROLLOUT_S) * 1e9)


def error_of(failure: Json, message: str, *, is_undone: bool) -> NotConverged:
    """Return the error for a verdict or rollout that has failed."""
    kind = RolledBack if is_undone else _ERRORS.get(failure["Failure"], NotConverged)
    return kind(message, failure["Task"])


def notify_changes(services: Iterable[Service], notified: Notified, notify: Notify) -> None:
    """Notify of progress and warnings that are not yet in `notified`, and add them to it."""
    for service in services:
        warnings = service["Condition"]["Warnings"]
        events: Notified = {text: WarningEvent(message=text) for text in warnings}
        for key, event in {**events, service["Spec"]["Name"]: event_of(service)}.items():
            if notified.get(key) != event:
                notified[key] = event
                notify(event)


def event_of(service: Service) -> ServiceEvent:
    """Return the condition of a service as an event."""
    condition = service["Condition"]
    return ServiceEvent(
        name=service["Spec"]["Name"],
        phase=condition["Phase"],
        running=condition["Running"],
        wanted=condition["Wanted"],
        is_job=condition["IsJob"],
        reason=condition["Reason"]["Text"] if "Reason" in condition else schedule_line(service),
        former=condition["Former"],
        waits_for=condition["WaitsFor"],
        wait_s=condition["Wait"] / 1e9,
    )


def _of_unawaited_jobs(names: Collection[str]) -> str:
    text = "is still running, and the deployment has not waited for its end: if it is a job"
    if len(names) > 1:
        text = "are still running, and the deployment has not waited for their end: if one is a job"
    return (
        f"{', '.join(names)} {text}, give it 'x-stack: {{pre_deploy: true}}' or"
        " 'deploy: {mode: replicated-job}'; a server needs 'restart: always' or a health check"
    )
