"""Waits until services run as requested, or have failed.

`progress` describes each service from one poll; the rules are in `stack.engine_api.rollout_rules`.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from itertools import filterfalse
from typing import Final

from stack.deploy.events import ServiceEvent, WarningEvent
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting.new_domains import NewDomainWait, new_domain_warnings
from stack.deploy.waiting.progress import Progress, progress_of, update_id, update_state
from stack.deploy.waiting.task_status import has_ended
from stack.deploy.waiting.unawaited_jobs import unawaited_job_warnings
from stack.engine.client import EngineClient, Filters
from stack.engine.payloads import Task
from stack.engine_api import rollout_rules, rollout_verdicts
from stack.engine_api.timestamps import unix_time
from stack.errors import EngineError, NotConverged, RolledBack, TimedOut, Unschedulable
from stack.translate.object_names import stack_label

Notify = Callable[[ServiceEvent | WarningEvent], None]
Notified = dict[str, ServiceEvent | WarningEvent]

_CLOCK_RESOLUTION_S: Final = 1
"""Times are compared in whole seconds, so an age may be too high by this much."""


def list_ended(
    client: EngineClient, stack: str, service_ids: Collection[str] = ()
) -> frozenset[str]:
    """List what has ended before a deployment, and so is not a result of it.

    Takes a stack or, if that is "", services.

    Returns:
        IDs of tasks, and of updates of services (see `update_id`).
    """
    services, tasks = _filters(stack, service_ids)
    ended = [task["ID"] for task in client.tasks(tasks) if has_ended(task)]
    settled = (
        one for one in client.services(services) if update_state(one) not in rollout_rules.UPDATING
    )
    return frozenset((*ended, *map(update_id, settled)))


def converge(
    client: EngineClient,
    stack: str,
    service_ids: Collection[str],
    seen: Collection[str],
    waiting: WaitOptions,
    notify: Notify,
    poller: Poller = Poller(),  # noqa: B008 (frozen)
    *,
    needs_all_domains: bool = False,
) -> None:
    """Poll until every service runs all its tasks of the present spec, and no update is under way.

    The services need not be of one stack if `stack` is "". `seen` is what had ended before; see
    `list_ended`.

    All services must run for `stable_s` seconds, and for at least five seconds if a task has
    failed. If it failed before this call, the time for which they have run before the call counts
    too. At the end it warns of the services of a stack that may be jobs and still run, and of
    domains that have never answered. With `needs_all_domains` it waits for those too.

    Raises:
        NotConverged: a task was rejected, kept failing or stayed unhealthy, or an update paused.
        RolledBack: the cluster has rolled an update back.
        Unschedulable: a task found no node for some seconds.
        TimedOut: `timeout_s` has passed.
    """
    watch = _Watch(notify, waiting, poller.now(), needs_all_domains=needs_all_domains)
    timeout_s = waiting.timeout_s
    services: list[Progress] = []

    def look() -> bool:
        nonlocal services
        services = read_progress(client, stack, seen, service_ids)
        if any(service.facts.update in rollout_rules.PAUSED for service in services):
            # The tasks were listed first, perhaps before the one to blame had its error.
            services = read_progress(client, stack, seen, service_ids)
        return watch.judge(services, poller.now(), client.now_s)

    poller.wait_until(look, lambda: watch.time_out(timeout_s), timeout_s)
    for warning in new_domain_warnings(services):
        notify(warning)
    if stack:
        for warning in unawaited_job_warnings(services, client.now_s):
            notify(warning)


def _filters(stack: str, service_ids: Collection[str]) -> tuple[Filters, Filters]:
    """Return the filters that select services and their tasks."""
    if stack or not service_ids:  # an empty filter would select all
        label = {"label": stack_label(stack)}
        return label, label
    return {"id": [*service_ids]}, {"service": [*service_ids]}


def read_progress(
    client: EngineClient,
    stack: str,
    seen: Collection[str],
    service_ids: Collection[str] | None = None,
) -> list[Progress]:
    """Return the progress of services, by default of all in the stack, sorted by name."""
    of_services, of_tasks = _filters(stack, service_ids or ())
    current = _by_service(client.tasks({**of_tasks, "_up-to-date": "true"}))
    everything = _by_service(client.tasks(of_tasks))
    services = client.services(of_services, status=True)
    services.sort(key=lambda service: str(service["Spec"]["Name"]))
    known = {service["ID"] for service in services}
    wanted = known if service_ids is None else set(service_ids)
    gone = wanted - known
    if gone:
        raise NotConverged(
            f"services were removed during the deployment: {', '.join(sorted(gone))}"
        )
    phases = {str(service["Spec"]["Name"]): "" for service in services}
    chosen = [service for service in services if service["ID"] in wanted]
    awaited = rollout_rules.awaited_services(one["Spec"].get("Labels") or {} for one in chosen)

    def judge() -> list[Progress]:
        each = (
            progress_of(service, current[service["ID"]], everything[service["ID"]], seen, phases)
            for service in chosen
        )
        return [one.awaited() if one.name in awaited else one for one in each]

    found = judge()
    if any(one.facts.former and not one.facts.filled for one in found):
        _drop_lost_tasks(everything, current, _down_nodes(client))
        found = judge()
    if not any(one.waiting for one in found):
        return found
    phases.update((one.name, one.phase) for one in found)
    return judge()  # with the phases known, dependencies that are met are no longer named


def _down_nodes(client: EngineClient) -> set[str]:
    with suppress(EngineError):  # only a remark depends on them
        return {node["ID"] for node in client.nodes() if node["Status"]["State"] == "down"}
    return set()


def _drop_lost_tasks(
    everything: dict[str, list[Task]], current: Mapping[str, list[Task]], down: Collection[str]
) -> None:
    """Remove the tasks of earlier specs that count as running only as their node cannot report."""
    present = {task["ID"] for tasks in current.values() for task in tasks}

    def is_lost(task: Task) -> bool:
        return task.get("NodeID") in down and task["ID"] not in present and not has_ended(task)

    for tasks in everything.values():
        tasks[:] = filterfalse(is_lost, tasks)


def notify_changes(services: Iterable[Progress], notified: Notified, notify: Notify) -> None:
    """Notify of progress and warnings that are not yet in `notified`, and add them to it."""
    for service in services:
        events: Notified = {text: WarningEvent(message=text) for text in service.warnings}
        for key, event in {**events, service.name: service.event}.items():
            if notified.get(key) != event:
                notified[key] = event
                notify(event)


def _by_service(tasks: list[Task]) -> defaultdict[str, list[Task]]:
    grouped: defaultdict[str, list[Task]] = defaultdict(list)
    for task in tasks:
        grouped[task.get("ServiceID", "")].append(task)
    return grouped


class _Watch:
    """Applies the rules to each poll, and remembers since when their conditions hold."""

    def __init__(
        self, notify: Notify, waiting: WaitOptions, now: float, *, needs_all_domains: bool
    ) -> None:
        self._notify = notify
        self._stable_s = waiting.stable_s
        self._timeout_s = waiting.timeout_s
        self._began = now
        self._needs_all_domains = needs_all_domains
        self._new_domains = NewDomainWait()
        self._events: Notified = {}
        self._unplaced_since: dict[str, float] = {}
        self._failed: list[str] = []
        self._steady_since: float | None = None
        self._last: list[Progress] = []

    def judge(
        self, services: list[Progress], now: float, server_time_s: Callable[[], float]
    ) -> bool:
        """Report the progress in one poll, and return whether the deployment has succeeded.

        Raises:
            NotConverged: it has failed.
        """
        awaited = [self._with_awaited_domains(one, now, server_time_s) for one in services]
        notify_changes(awaited, self._events, self._notify)
        is_done = all(service.facts.is_done for service in awaited)
        services = [service.without_new_domains() for service in services]
        self._last = awaited if self._needs_all_domains else services
        if not all(service.facts.is_filled for service in services):
            self._steady_since = None
        elif self._is_steady(services, now, server_time_s) and is_done:
            return True
        for service in services:
            if (
                failure := rollout_verdicts.find_failure(
                    self._with_unplaced_time(service.facts, now)
                )
            ) is not None:
                raise _error(service, failure)
            if service.facts.unhealthy:
                self._check_recovery(service, now, server_time_s())
        if loop := rollout_verdicts.find_restart_loop([service.facts for service in services]):
            looping, failure = loop
            raise _error(next(one for one in services if one.name == looping.name), failure)
        return False

    def time_out(self, timeout_s: float) -> NotConverged:
        """Return the error that names the services that are not done."""
        left = [service for service in self._last if not service.facts.is_done]
        lines = [_stopped_line(service) or service.line for service in left]
        failure = rollout_verdicts.time_out([service.facts for service in left], timeout_s, lines)
        kind = Unschedulable if left and failure.kind == "unschedulable" else TimedOut
        newest_culprits = tuple(task for service in left for task in service.culprits[-1:])
        return kind(failure.reason, newest_culprits)

    def _with_awaited_domains(
        self, service: Progress, now: float, server_time_s: Callable[[], float]
    ) -> Progress:
        """Return a service's progress, without its new domains once their short wait is over."""
        if self._needs_all_domains or not service.facts.silent:
            return service
        has_time = now - self._began < self._timeout_s
        if has_time and self._new_domains.is_waiting(service, server_time_s()):
            return service
        return service.without_new_domains()

    def _check_recovery(self, service: Progress, now: float, server_time_s: float) -> None:
        """Raise `NotConverged` if an unhealthy task has had its time to recover."""
        began_s = server_time_s - (now - self._began) - _CLOCK_RESOLUTION_S
        if failure := rollout_verdicts.find_unhealthy(service.facts, began_s, server_time_s):
            raise _error(service, failure)

    def _with_unplaced_time(
        self, service: rollout_rules.ServiceFacts, now: float
    ) -> rollout_rules.ServiceFacts:
        """Return a service's facts with how long it has found no node; remember since when."""
        if not service.is_unplaced:
            self._unplaced_since.pop(service.name, None)
            return service
        since = self._unplaced_since.setdefault(service.name, now)
        return service._replace(unplaced_s=now - since)

    def _is_steady(
        self, services: list[Progress], now: float, server_time_s: Callable[[], float]
    ) -> bool:
        """Whether the services have run long enough; a new failure of a task restarts the count."""
        facts = [service.facts for service in services]
        failed = [task.id for service in facts for task in service.failed]
        if self._steady_since is None or failed != self._failed:
            self._steady_since = now
            self._failed = failed
        if now - self._steady_since < rollout_verdicts.required_steady_s(self._stable_s, facts):
            return False
        since = [service.running_since for service in services if service.facts.has_failed_before]
        is_long_enough = now - self._steady_since >= rollout_rules.STEADY_AFTER_FAILURE_S
        return is_long_enough or all(
            _age_s(one, server_time_s()) >= rollout_rules.STEADY_AFTER_FAILURE_S for one in since
        )


def _age_s(timestamp: str, server_time_s: float) -> float:
    """Return how long ago a time of the API was, at least; 0 if it is unknown."""
    if not timestamp:
        return 0
    return server_time_s - _CLOCK_RESOLUTION_S - unix_time(timestamp)


def _stopped_line(service: Progress) -> str:
    """Why the update of a service stopped, with the error of the task that it stopped for."""
    errors = [task.reason for task in service.culprits[-1:] if task.reason]
    return ": ".join([service.facts.stopped, *errors]) if service.facts.stopped else ""


def _error(service: Progress, failure: rollout_rules.Failure) -> NotConverged:
    failed = tuple(task for task in service.culprits if task.task_id == failure.task_id)
    failed = failed or service.culprits[-1:]  # a pending task has no details of its own
    if failure.kind == "unschedulable":
        return Unschedulable(failure.reason, failed)
    kind = RolledBack if service.facts.update == "rollback_completed" else NotConverged
    return kind(failure.reason, failed)
