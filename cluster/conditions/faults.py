"""Says why a service does not serve although its containers start or run, for `condition`.

Tasks that cannot start or that crash are left to that module, unless a dependency is down.

A *site* is a service with a domain or a published port. A task is *faulty* if it fails its health
check, or if the port of a domain is closed and no ordinary start explains that.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import takewhile
from operator import attrgetter
from typing import Final

from cluster.conditions.progress import PORT_CLOSED, recent
from cluster.conditions.reasons import Reason
from cluster.conditions.task_signs import (
    awaits_restore,
    has_check_error,
    is_unplaced,
    was_replaced_as_unhealthy,
)
from cluster.locality.service_needs import EXCUSING, REQUIRED
from cluster.model.messages.diagnosis import Severity
from cluster.model.services.service import Service
from cluster.model.tasks.explanations import explain
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.dependency_outages import root_outages
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.restart_policy import policy_of
from cluster.store.outages import live_tasks, working_tasks
from cluster.store.service_domains import domains_of, looping_domains
from cluster.store.state import ClusterState
from cluster.store.unsteady_nodes import FLAPPING, bad_pairs, is_flapping
from stack.engine_api.conditions import ReasonCode
from stack.engine_api.extensions import dependencies_of, routes_of
from stack.engine_api.proxy import LOOP_REMEDY
from stack.engine_api.rollout_rules import STOPPED_FROM_OUTSIDE
from stack.engine_api.well_known import STOPPED_LABEL

SLOW_START_NS: Final = 120 * SECOND_NS
"""An ordinary start opens its port within this time."""

_REPEATED: Final = 2
"""So many ends of one replica within ten minutes are no accident."""

_ASK_DOCTOR: Final = "see what to do: `stack cluster doctor`"


def fault_of(state: ClusterState, service: Service, now: Timestamp) -> Reason | None:
    """Return the present fault of a service; it names only services that `state` has."""
    spec = service.spec
    if spec.is_stopped or spec.is_job or service.timetable is not None:
        return None
    may_have_problem = (
        routes_of(spec.labels)
        or dependencies_of(spec.labels)
        or any(map(attrgetter("status.error"), state.tasks.each("service", service.id)))
    )
    # Clients ask often, and for all services.
    own = _Replicas(state, service, now).problem() if may_have_problem else None
    if not state.nodes.count("unsteady", ""):
        return own
    return _bad_path(state, service, own) or own or _flapping_node(state, service, now)


class _Replicas:
    """The tasks of one service at one moment."""

    def __init__(self, state: ClusterState, service: Service, now: Timestamp) -> None:
        self._state = state
        self._service = service
        self._now = now
        self._live = sorted(live_tasks(state, service), key=lambda task: task.meta.created_at)
        self._faulty = list(filter(self._is_faulty, self._live))
        self._places = {task.place for task in self._live}
        self._well = {task.place for task in self._live if task.is_healthy}
        self._ends = self._recent_ends()
        self._has_domain = any(route.port for route in routes_of(service.spec.labels))
        self._log_advice = f"look for the cause in its log: `stack logs {service.spec.name}`"

    def problem(self) -> Reason | None:
        """Return the problem that explains the most."""
        if not self._live or any(map(is_unplaced, self._live)):
            return None  # the reason for a missing task comes first
        found = [
            self._down_dependency(),
            self._failed_checks(),
            self._exits(),
            self._closed_ports(),
            self._redirect_loop(),
            self._replacements(),
            self._start_after_fence(),
            self._start(),
        ]
        return min(filter(None, found), key=lambda one: one.severity == "note", default=None)

    @property
    def _severity(self) -> Severity:
        """A replica that does not work is an error, like one that has crashed."""
        spec = self._service.spec
        wanted = len(self._places) if spec.is_global else spec.replicas
        working = {task.place for task in working_tasks(self._state, self._service)}
        return "warning" if self._well and len(working) >= wanted else "error"

    def _reason(
        self, code: ReasonCode, summary: str, cause: str, remedy: str, task: Task | None
    ) -> Reason:
        reason = Reason(code, self._severity, summary, cause, remedy, is_degraded=bool(self._well))
        return reason._replace(task_id=task.id, node_id=task.node_id) if task else reason

    def _is_faulty(self, task: Task) -> bool:
        status = task.status
        if status.failed_check is not None:
            return True
        if not status.closed_ports:
            return False
        if status.awaits_ports:
            return self._now - status.timestamp >= SLOW_START_NS
        is_slow = self._now - task.running_since >= SLOW_START_NS
        return is_slow or self._has_answered(status.closed_ports)

    def _has_answered(self, ports: Sequence[int]) -> bool:
        """Whether a domain at one of these ports has ever answered."""
        domains = domains_of(self._state, self._service)
        return any(domain.port in ports and domain.has_answered for domain in domains)

    def _recent_ends(self) -> list[list[Task]]:
        """Return each replica's tasks of the present spec that have ended lately, newest first."""
        since = recent(self._now).since
        by_place = defaultdict(list)
        present = present_tasks(self._state, self._service)
        for task in sorted(present, key=lambda task: task.meta.created_at, reverse=True):
            is_recent = task.status.timestamp >= since or task.status.failed_check is not None
            if is_recent and not task.is_active and task.place in self._places:
                by_place[task.place].append(task)
        return list(by_place.values())

    def _last_ends(self) -> list[Task]:
        """Return the task that has ended last, of each replica that is not well again."""
        return [ends[0] for ends in self._ends if ends[0].place not in self._well]

    def _longest_series(self, counts: Callable[[Task], bool]) -> list[Task]:
        """Return the most tasks of one replica that have lately ended in one way, in a row."""
        return max((list(takewhile(counts, ends)) for ends in self._ends), key=len, default=[])

    def _down_dependency(self) -> Reason | None:
        last_ends = self._last_ends()
        if any(task.status.state is TaskState.REJECTED for task in last_ends):
            return None  # no dependency is to blame for a missing image
        ended = [task for task in last_ends if _has_given_up(task)]
        is_failing = bool(self._faulty or ended)
        is_waiting = any(map(has_check_error, self._live))
        if not (is_failing or is_waiting or self._has_domain or self._service.spec.ports):
            return None
        # An address may be of something dispensable, so it raises no alarm by itself.
        outages = root_outages(self._state, self._service, EXCUSING if is_failing else REQUIRED)
        if not outages:
            return None
        outage = outages[0]
        name = outage.service.spec.name
        summary = f"needs {name}, which {outage.condition}"
        if len(outages) > 1:
            summary += f" (and {len(outages) - 1} more)"
        # A crash may have a cause of its own, so it is not left out like a check.
        crashes = (task.status.error for task in ended if not has_check_error(task))
        crash = next(filter(None, crashes), "")
        cause = f"its own last error is: {crash}" if crash else ""
        remedy = _remedy_for(self._state, outage.service)
        names = tuple(outage.service.spec.name for outage in outages)
        reason = self._reason("dependency", summary, cause, remedy, None)._replace(services=names)
        if is_failing:
            return reason
        return reason._replace(severity="warning" if outage.is_failure else "note")

    def _failed_checks(self) -> Reason | None:
        tasks = [task for task in self._faulty if task.status.failed_check is not None]
        if not tasks:
            return None
        task = tasks[-1]
        summary = f"is unhealthy in {self._share(tasks)}"
        remedy = self._log_advice
        if task.is_serving and not self._well:
            summary += ", and still gets requests"
        elif _is_in_first_start(task):
            summary += ", and is left running, as it has data and has not passed a check yet"
            remedy = f"wait if it is importing or recovering its data, or else {remedy}"
        cause = explain(task.status).cause
        return self._reason("unhealthy", summary, cause, remedy, task)

    def _exits(self) -> Reason | None:
        if not self._has_domain or self._service.spec.task_template.restart_policy is None:
            return None  # without a policy, the reason "loop" has better advice
        tasks = self._longest_series(_is_restarted_after_success)
        if len(tasks) < _REPEATED:
            return None
        summary = "keeps ending with exit code 0, and is started again"
        cause = next((task.status.error for task in self._live if task.status.closed_ports), "")
        reason = self._reason("exits", summary, cause, self._log_advice, tasks[0])
        # Some servers end on purpose, as after a number of requests.
        return reason._replace(severity="note") if tasks[0].place in self._well else reason

    def _closed_ports(self) -> Reason | None:
        tasks = [task for task in self._faulty if task.status.closed_ports]
        if not tasks:
            return None
        task = tasks[-1]
        port = min(task.status.closed_ports, key=lambda port: port in task.status.busy_ports)
        share = self._share([one for one in tasks if port in one.status.closed_ports])
        if port in task.status.busy_ports:
            summary = f"has only busy or hanging workers on port {port} in {share}"
            remedy = f"give it more workers or replicas, or {self._log_advice}"
            return self._reason("busy", summary, "", remedy, task)._replace(severity="warning")
        summary = f"{PORT_CLOSED}{port} in {share}"
        cause = task.status.error.removeprefix(f"{PORT_CLOSED}{port}").removeprefix(": ")
        return self._reason("port", summary, cause, self._log_advice, task)

    def _redirect_loop(self) -> Reason | None:
        addresses = looping_domains(self._state, self._service)
        if not addresses:
            return None
        return Reason("redirect", "error", f"redirects {addresses[0]} to itself", "", LOOP_REMEDY)

    def _replacements(self) -> Reason | None:
        tasks = self._longest_series(was_replaced_as_unhealthy)
        summary = "keeps being replaced as unhealthy"
        if len(tasks) < _REPEATED:
            tasks = list(filter(was_replaced_as_unhealthy, self._last_ends()))
            summary = f"is being replaced as unhealthy in {self._share(tasks)}"
        if not tasks:
            return None
        cause = explain(tasks[0].status).cause
        return self._reason("replaced", summary, cause, self._log_advice, tasks[0])

    def _start_after_fence(self) -> Reason | None:
        """Describe the new task after a failover, as the old one's error explains nothing now."""
        fenced = {task.place for task in self._last_ends() if task.status.reason == "fenced"}
        starting = (task for task in self._live if task.status.state is TaskState.STARTING)
        task = next((task for task in starting if task.place in fenced), None)
        if task is None:
            return None
        summary = "is starting again"
        cause = task.status.error
        remedy = f"wait if it is recovering its data, or else {self._log_advice}"
        return self._reason("starting", summary, cause, remedy, task)

    def _start(self) -> Reason | None:
        task = next((task for task in self._live if task.status.closed_ports), None)
        if task is None:
            return None
        return Reason("starting", "note", "is starting", task.status.error)

    def _share(self, tasks: Sequence[Task]) -> str:
        return f"{len(tasks)} of {len(self._live)} tasks"


def _bad_path(state: ClusterState, service: Service, own: Reason | None) -> Reason | None:
    """Name a bad path at a node of the service, as the likely cause of its `own` problem too."""
    pairs = bad_pairs(state)
    nodes = {task.node_id for task in live_tasks(state, service) if task.networks} if pairs else ()
    pair = next((one for one in pairs if one.node.id in nodes or one.other.id in nodes), None)
    if pair is None:
        return None
    path = f"{pair.node.shown_name} {pair.text}"
    if own is not None and own.severity != "note":
        return own._replace(summary=f"{own.summary}, while {path}")
    summary = f"is affected, as {path}"
    return Reason("node", "warning", summary, remedy=_ASK_DOCTOR, node_id=pair.node.id)


def _flapping_node(state: ClusterState, service: Service, now: Timestamp) -> Reason | None:
    flapping = [node for node in state.nodes.find("unsteady", "") if is_flapping(node, now)]
    nodes = {task.node_id for task in live_tasks(state, service)} if flapping else ()
    node = next((node for node in flapping if node.id in nodes), None)
    if node is None:
        return None
    summary = f"has a task on {node.shown_name}, which {FLAPPING}"
    return Reason("node", "note", summary, remedy=_ASK_DOCTOR, node_id=node.id)


def _remedy_for(state: ClusterState, dependency: Service) -> str:
    spec = dependency.spec
    if any(task.status.runs_init_scripts for task in live_tasks(state, dependency)):
        return f"wait for them to end: `stack logs {spec.name}` shows how far they are"
    if any(map(awaits_restore, live_tasks(state, dependency))):
        return ""  # the one next step is shown with that service
    if not spec.is_stopped:
        return f"see why: `stack service ps {spec.name}`"
    if spec.is_global or STOPPED_LABEL in spec.labels:
        return f"start that service: `stack start {spec.name}`"
    return f"give that service a replica: `stack service scale {spec.name}=1`"


def _has_given_up(task: Task) -> bool:
    has_failed = task.status.state is TaskState.FAILED
    return has_failed or _is_restarted_after_success(task) or was_replaced_as_unhealthy(task)


def _is_restarted_after_success(task: Task) -> bool:
    status = task.status
    has_exited = status.state is TaskState.COMPLETE and status.message != STOPPED_FROM_OUTSIDE
    return has_exited and policy_of(task).condition in {"", "any"}


def _is_in_first_start(task: Task) -> bool:
    check = task.status.failed_check
    return check is not None and check.has_data and task.status.state is TaskState.STARTING
