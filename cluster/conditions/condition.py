"""Gives a service its condition: its phase, its counts, and one reason with its objects.

The client, the doctor, alerts, metrics and the dashboard only show this. `progress` counts the
tasks, and `faults` explains those that run and do not serve.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final, Literal, NamedTuple

from cluster.conditions import faults, task_signs
from cluster.conditions.progress import RECENT_MINUTES, Progress, Window, recent
from cluster.conditions.reasons import Reason
from cluster.locality.homes import homes_of
from cluster.locality.service_needs import EXCUSING, needed_services
from cluster.locality.storage import mounted_by
from cluster.model.messages.diagnosis import Severity
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.explanations import advice_for
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.update_failures import is_in_progress, is_paused
from cluster.store.outages import is_lost, live_tasks, up_since
from cluster.store.state import ClusterState
from stack.engine_api.conditions import Phase, ReasonCode, StartWait
from stack.engine_api.proxy import SERVICE as PROXY_SERVICE
from stack.engine_api.rollout_rules import LOST_WITH_ENGINE, MOST_CRASHES, RESTART_DELAY_S

NOT_COMPLETED: Final = "it has not completed yet"

_ENDS: Final = frozenset({TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED})


class Condition(NamedTuple):
    """How a service is.

    Attributes:
        running: places with a task of the present spec that works, or has completed for good.
        wanted: places that are to have one; None while a global service has no task.
        former: tasks of an earlier spec that still run.
        waits_for: what a prepared task waits for, during `wait_ns` at most.
        warnings: of the nodes about its newest tasks, and of containers that had to be killed.
        is_given_up: its tasks have failed, and none is tried again, or only after a long pause.
        can_resume: its update is paused for a task that is healthy by now, or is still starting.
    """

    phase: Phase
    running: int
    wanted: int | None
    former: int
    is_job: bool
    reason: Reason | None
    waits_for: StartWait
    wait_ns: int
    warnings: tuple[str, ...]
    is_given_up: bool
    can_resume: bool


def condition_of(state: ClusterState, service: Service, now: Timestamp) -> Condition:
    """Return the present condition of a service; it names only services that `state` has."""
    return condition_with(state, Progress(state, service, recent(now), needs_new_domains=True), now)


def condition_with(state: ClusterState, progress: Progress, now: Timestamp) -> Condition:
    """Return the condition of a service for somebody who has watched it for a while."""
    waits_for, wait_ns = _start_wait(progress)
    return Condition(
        phase=_phase(progress),
        running=progress.filled,
        wanted=progress.wanted,
        former=progress.former,
        is_job=progress.is_job,
        reason=_Reasons(state, progress, now).first(),
        waits_for=waits_for,
        wait_ns=wait_ns,
        warnings=_warnings(state, progress),
        is_given_up=_is_given_up(progress),
        can_resume=_can_resume(progress),
    )


def problem_of(state: ClusterState, service: Service, now: Timestamp) -> Reason | None:
    """Return the reason of a service's condition if it has a severity, quickly if all is well."""
    tasks = state.tasks.each("service", service.id)
    has_signs = is_paused(service.update_status) or any(
        task.status.error or task.status.state in _ENDS for task in tasks
    )
    # Alerts and listings ask often, and for all services.
    if has_signs or state.nodes.count("state", "down"):
        progress = Progress(state, service, recent(now), needs_new_domains=True)
        reason = _Reasons(state, progress, now).first()
    else:
        reason = faults.fault_of(state, service, now)
    return reason if reason is not None and reason.severity else None


def is_failing(state: ClusterState, service: Service, now: Timestamp) -> bool:
    """Whether a service does not run as requested, and is not just on its way."""
    progress = Progress(state, service, recent(now), needs_new_domains=True)
    has_trouble = progress.failed or progress.hopeless or progress.unplaced or progress.faulty
    if progress.looping_domains:
        return True
    return is_paused(service.update_status) or (bool(has_trouble) and not progress.is_filled)


def is_starting(state: ClusterState, service: Service, now: Timestamp) -> bool:
    """Whether a task is on its way, and its service has no other problem than a slow start."""
    if all(task.status.state >= TaskState.RUNNING for task in live_tasks(state, service)):
        return False
    reason = problem_of(state, service, now)
    return reason is None or reason.severity == "note" or reason.code == "port"


def has_lost_node(state: ClusterState, services: Iterable[Service]) -> bool:
    """Whether a task waits after losing its node, so that others may fail only for lack of it."""
    tasks = [task for service in services for task in present_tasks(state, service) if task.slot]
    placed = {(task.service_id, task.slot) for task in tasks if task.node_id}
    unplaced = (task for task in tasks if task.is_wanted and task_signs.is_unplaced(task))
    return any((task.service_id, task.slot) in placed for task in unplaced)


def is_done(state: ClusterState, service: Service) -> bool:
    """Whether a service runs as requested, or has completed, whatever came before."""
    return Progress(state, service, Window(Timestamp(0), is_watched=False)).is_done


def _phase(progress: Progress) -> Phase:
    if progress.stopped:
        return "rolling back" if progress.update == "rollback_started" else "stopped"
    if progress.is_up:
        return "completed" if progress.has_completed else "running"
    if progress.hopeless or progress.given_up:
        return "failed"
    is_faulty = any(task.status.state is TaskState.RUNNING for task in progress.faulty)
    if progress.waiting or progress.unmet_dependencies or is_faulty:
        return "waiting"
    return "updating" if progress.update == "updating" else "starting"


class _Reasons:
    """Finds the reason that explains the most about one service."""

    def __init__(self, state: ClusterState, progress: Progress, now: Timestamp) -> None:
        self._state = state
        self._progress = progress
        self._service = progress.service
        self._now = now

    def first(self) -> Reason | None:
        """Return the first reason that applies, the causes before their effects."""
        if self._progress.is_scheduled:
            return None  # the doctor judges the runs of a schedule
        if paused := self._paused_update():
            return paused
        fault = faults.fault_of(self._state, self._service, self._now)
        if fault is not None and fault.severity != "note" and fault.code != "node":
            return fault
        failure = self._loop() or self._missing_task() or self._lost_node() or self._crashes()
        return failure or fault or self._wait() or self._remark()

    def _paused_update(self) -> Reason | None:
        progress = self._progress
        if not progress.stopped or not is_paused(self._service.update_status):
            return None
        remedy = f"stack service rollback {progress.name}"
        if stack := stack_of(self._service.spec.labels):  # its previous spec may have failed too
            remedy = f"roll back as 'stack status {stack}' says"
        task = next(reversed(progress.culprits), None)
        summary = progress.stopped
        if task is not None:  # the message of an update has the ID
            summary = summary.replace(task.id, self._shown_name(task))
        is_served = progress.is_filled or up_since(self._state, self._service) is not None
        if not is_served:
            is_running = any(task.is_serving for task in progress.tasks)
            summary = f"no task is {'healthy' if is_running else 'running'}, and {summary}"
        reason = self._of_task("paused", "warning" if is_served else "error", summary, task)
        return reason._replace(remedy=remedy, is_degraded=is_served)

    def _loop(self) -> Reason | None:
        progress = self._progress
        if not progress.loops or progress.hopeless or progress.unplaced:
            return None
        remedy = 'a job needs restart: "no", a server restart: always'
        return Reason(
            "loop", "warning", "it ends with exit code 0 and is started again", "", remedy
        )

    def _missing_task(self) -> Reason | None:
        """Explain a place whose task cannot start or has failed."""
        progress = self._progress
        if progress.is_done:
            return None
        since = progress.window.since
        stuck = [task for task in progress.waiting if not task_signs.is_on_its_way(task, since)]
        restorable = list(filter(task_signs.awaits_restore, progress.unplaced))
        candidates: tuple[tuple[ReasonCode, list[Task]], ...] = (
            ("lost-data", restorable),
            ("cannot-run", progress.hopeless or progress.given_up),
            ("no-node", progress.unplaced),
            ("crashed", progress.failed),
            ("waiting", stuck),
        )
        summary = f"{progress.filled} of {progress.wanted or 0} tasks run"
        for code, tasks in candidates:
            if tasks:
                severity: Severity = "note" if self._awaits_transfer(tasks[-1]) else "error"
                if code == "no-node":
                    summary += self._about_former_node(tasks[-1])
                return self._of_task(code, severity, summary, tasks[-1])
        return None

    def _about_former_node(self, unplaced: Task) -> str:
        """Name the node that a place was lost with; its error may only say why no other fits."""
        before = [t for t in self._progress.tasks if t.place == unplaced.place and t.node_id]
        node = self._state.node(before[-1].node_id) if before else None
        if node is None or node.status.state != "down":
            return ""
        return f", as node {node.shown_name} is down"

    def _lost_node(self) -> Reason | None:
        """Explain a service that was lost with a node, although no task has an error.

        Its next task may wait for a dependency, or it is a global service with no other node.
        """
        running = [task for task in self._progress.tasks if task.status.state is TaskState.RUNNING]
        if self._progress.is_done or not running:
            return None
        if not all(is_lost(self._state, task) for task in running):
            return None
        remedy = "bring the node back, or see why its task waits: stack service ps "
        summary = "no task is running: its node is down"
        node_id = running[0].node_id
        return Reason(
            "node-down", "error", summary, "", remedy + self._progress.name, node_id=node_id
        )

    def _crashes(self) -> Reason | None:
        """Explain a service that runs again, but keeps failing or has failed after its update."""
        progress = self._progress
        if not progress.is_done:
            return None
        ends = [
            task
            for task in progress.ended
            if task_signs.has_failed(task) or task_signs.was_replaced_as_unhealthy(task)
        ]
        number = max(Counter(task.place for task in ends).values(), default=0)
        if number >= MOST_CRASHES and not self._has_lacked_dependency(ends):
            summary = f"a task has failed {number} times within {RECENT_MINUTES} minutes"
            return self._of_task("unstable", "warning", summary, ends[-1])
        if late := self._after_update(ends):
            summary = "a task has failed soon after its update"
            return self._of_task("unstable", "warning", summary, late[-1])
        return None

    def _wait(self) -> Reason | None:
        """Say what the start of a service waits for, which is no problem so far."""
        progress = self._progress
        if progress.is_done:
            return None
        if progress.is_up:
            return Reason("waiting", "", NOT_COMPLETED)
        if tasks := progress.faulty or progress.waiting:
            return self._of_task("waiting", "", "is starting", tasks[-1])._replace(remedy="")
        if unmet := progress.unmet_dependencies:
            return Reason("waiting", "", f"waits for {', '.join(unmet)}")
        return None

    def _remark(self) -> Reason | None:
        """Say what is worth knowing about a service that is done."""
        service = self._service
        if not self._progress.is_done:
            return None
        if held := [task for task in self._progress.waiting if task.status.error]:  # as in a drain
            return self._of_task("waiting", "", "runs, but its replacement waits", held[-1])
        if (
            service.update_status is not None
            and service.update_status.state == "rollback_completed"
        ):
            return Reason("rolled-back", "", "its last update was rolled back")
        if service.spec.ports and self._progress.has_completed:
            summary = (
                "nothing serves its published ports, as its restart policy starts no other task"
            )
            return Reason("unpublished", "", summary)
        given = {port.published_port for port in service.endpoint.ports}
        for number in {port.published_port for port in service.spec.ports} - given - {0}:
            when = "--prune has removed the service that has it"
            if service.spec.name == PROXY_SERVICE:
                when = "no other service publishes it"
            return Reason("unpublished", "", f"gets port {number} when {when}")
        return None

    def _of_task(
        self, code: ReasonCode, severity: Severity | Literal[""], summary: str, task: Task | None
    ) -> Reason:
        if task is None:
            return Reason(code, severity, summary)
        return Reason(
            code,
            severity,
            summary,
            cause=self._progress.error_of(task) or task.status.message,
            remedy=self._remedy(task),
            is_degraded=self._progress.filled > 0,
            task_id=task.id,
            node_id=task.node_id,
        )

    def _remedy(self, task: Task) -> str:
        """Return the advice for a task's error; "" if the error has its own."""
        status = task.status
        if status.remedy:
            return ""
        if status.reason in {"exited", "fenced"} and task.node_id in self._state.nodes:
            return f"stack logs --first-failure {self._progress.name}"
        has_log = status.container is not None or not status.reason
        return advice_for(status) or (f"stack logs {self._progress.name}" if has_log else "")

    def _shown_name(self, task: Task) -> str:
        node = self._state.node(task.node_id)
        return f"{self._progress.name}.{task.slot or (node.shown_name if node else task.node_id)}"

    def _awaits_transfer(self, task: Task) -> bool:
        """Whether a task only waits for a transfer of its volume, such as a move."""
        homes = homes_of(self._state)
        own = filter(None, (homes.get(storage.name) for storage, _ in mounted_by(task)))
        return task.is_active and any(home.hold for home in own)

    def _has_lacked_dependency(self, ends: list[Task]) -> bool:
        """Whether tasks have crashed only until what they need was back, as after a reboot."""
        needed = needed_services(self._state, self._service, EXCUSING)
        back_at = max(filter(None, (up_since(self._state, other) for other in needed)), default=0)
        later = Counter(task.place for task in ends if task.status.timestamp > back_at)
        return later.total() < len(ends) and max(later.values(), default=0) < MOST_CRASHES

    def _after_update(self, ends: list[Task]) -> list[Task]:
        """Return the tasks that failed within `RECENT_MINUTES` after the update had completed.

        The command has reported success by then, so the first crash counts. One during another
        update of the stack does not, as a program may exit while its database restarts.
        """
        update = self._service.update_status
        if not ends or update is None or update.state != "completed":
            return []
        stack = stack_of(self._service.spec.labels)
        together = self._state.services.find("stack", stack) if stack else [self._service]
        updates = [other.update_status for other in together if other.update_status is not None]
        if any(map(is_in_progress, updates)):
            return []
        quiet_since = max(status.completed_at for status in updates)
        until = update.completed_at + RECENT_MINUTES * 60 * SECOND_NS
        own_faults = (task for task in ends if task.status.message != LOST_WITH_ENGINE)
        return [task for task in own_faults if quiet_since < task.status.timestamp < until]


def _start_wait(progress: Progress) -> tuple[StartWait, int]:
    held = {task.place for task in progress.present if task.desired_state is TaskState.READY}
    others = [task for task in progress.tasks if task.place in held]
    if any(not (task.is_wanted or task.status.state.is_terminal) for task in others):
        return "old task", progress.service.spec.task_template.stop_grace_ns
    if any(progress.is_present(task) and task.status.state is TaskState.FAILED for task in others):
        delay_ns = progress.policy.delay
        return "next try", round(RESTART_DELAY_S * SECOND_NS) if delay_ns is None else delay_ns
    return "", 0


def _warnings(state: ClusterState, progress: Progress) -> tuple[str, ...]:
    tasks = progress.present
    if progress.is_scheduled:
        runs = state.tasks.each("service", progress.service.id)
        tasks = sorted(runs, key=lambda task: task.meta.created_at)[-1:]
    newest = {task.place: task for task in tasks}.values()
    texts = [text for task in newest for text in task.status.all_warnings]
    return tuple(dict.fromkeys((*texts, *_kill_warnings(progress))))


def _kill_warnings(progress: Progress) -> list[str]:
    """Warn a waiting command once of the containers that had to be killed since it began."""
    window = progress.window
    new = (task for task in progress.tasks if task.status.timestamp >= window.since)
    grace_ns = next(filter(None, (task.status.killed_after_ns for task in new)), 0)
    if not (grace_ns and window.is_watched and window.since):
        return []
    text = (
        f"{progress.name} did not end within {grace_ns / SECOND_NS:g} s of its stop signal, and was"
        " killed: raise its `stop_grace_period` if it has work to finish, or write `init: true` if"
        " its process 1 ignores the signal"
    )
    return [text]


def _is_given_up(progress: Progress) -> bool:
    if progress.is_done:
        return False
    alive = [task for task in progress.present if task.is_active]
    if not alive:
        return bool(progress.hopeless or progress.given_up)
    is_put_off = all(task.desired_state is TaskState.READY for task in alive)
    return is_put_off and progress.early_crashes >= MOST_CRASHES


def _can_resume(progress: Progress) -> bool:
    if not is_paused(progress.service.update_status):
        return False
    return any(
        task.status.state is TaskState.STARTING or task.status.failed_check is None
        for task in progress.culprits
        if task in progress.started
    )
