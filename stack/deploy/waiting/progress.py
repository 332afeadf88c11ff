"""Derives the progress of a service from its tasks, as the API lists them.

`stack.engine_api.rollout_rules` decides from the same facts whether the service is done or has
failed; `stack.deploy.waiting.converge` polls and applies the rules.

A task's place is the slot or node that it fills. A task is wanted unless it is meant to stop, and
present or current if it was made from the service's present spec.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from stack.deploy.events import Phase, ServiceEvent, Wait, service_line
from stack.deploy.waiting.schedule_status import is_scheduled, schedule_line
from stack.deploy.waiting.task_status import by_age, has_ended, state_of, task_warnings
from stack.engine.payloads import JobStatus, Json, Service, Task
from stack.engine_api.extensions import dependencies_of, routes_of
from stack.engine_api.proxy import SERVICE as PROXY_SERVICE
from stack.engine_api.rollout_rules import (
    BRIEF_RUN_S,
    COMPLETED_FOR_GOOD,
    MOST_CRASHES,
    NOT_COMPLETED,
    PAUSED,
    REQUESTED_ROLLBACK,
    RESTART_DELAY_S,
    RESTART_LOOP,
    RESTART_LOOP_REMEDY,
    CheckFacts,
    ServiceFacts,
    TaskFacts,
    domain_facts,
    ended_places,
)
from stack.engine_api.timestamps import unix_time
from stack.engine_api.well_known import STOPPED_CONSTRAINT

_LONGEST_PAUSE_S = 60.0
"""How long the cluster puts off a crashing task, unless its policy has a longer delay."""

_SOON_S = 30.0
"""A task that fails so soon after that pause has failed at its start."""

_STOP_GRACE_S = 10.0
"""The cluster's default, which applies where a spec has none."""

_UNSERVED = "nothing serves its published ports, as its restart policy starts no other task"

_CONDITIONS = {
    "service_started": "to start",
    "service_healthy": "to be healthy",
    "service_completed_successfully": "to complete",
}
_MET_IN = {  # the phases of a service that meet a condition
    "service_started": ("running", "completed"),
    "service_healthy": ("running",),
    "service_completed_successfully": ("completed",),
}


class FailedTask(NamedTuple):
    """A task that made a deployment fail, and what is needed to find its log."""

    service: str
    task_id: str
    slot: int  # 0 for a global service
    node_id: str  # "" for a task without a node
    reason: str
    exit_code: int | None  # None if its container has not exited
    has_terminal: bool  # so its log has no frames
    may_have_logs: bool


class StartWait(NamedTuple):
    """What a task waits for that is ready but must not start yet, and how long at most."""

    cause: Wait = ""
    longest_s: float = 0


class Progress(NamedTuple):
    """The progress of one service at one moment."""

    facts: ServiceFacts  # what the rules judge
    waiting: tuple[str, ...] = ()  # why tasks do not run yet
    waits_for: StartWait = StartWait()
    culprits: tuple[FailedTask, ...] = ()  # the tasks to blame, the newest last
    running_since: str = ""  # when the last of its present tasks began to run; "" if none runs
    remark: str = ""  # what is worth knowing although it is done
    warnings: tuple[str, ...] = ()  # of the nodes about its newest tasks
    has_next_run: bool = False  # it is a cron job whose schedule is not paused
    may_be_running_job: bool = False  # it runs, may end for good, and has no sign of a server
    problem: Json | None = None  # why the managers find that it does not serve

    @property
    def name(self) -> str:
        """The service's name."""
        return self.facts.name

    @property
    def phase(self) -> Phase:
        """The phase of the deployment that the service is in."""
        if self.facts.stopped:
            return "rolling back" if self.facts.update == "rollback_started" else "stopped"
        if self.facts.is_up:
            return "completed" if self.facts.has_completed else "running"
        if self.facts.hopeless:
            return "failed"
        if self.waiting or self._shows_fault:
            return "waiting"
        return "updating" if self.facts.update == "updating" else "starting"

    def after_rollback(self) -> Progress:
        """Return the progress without the state of the update, if that is a harmless rollback.

        A rollback is no failure any more once it has ended, or if a user has requested it.
        """
        facts = self.facts
        if not _is_past_failure(facts.update, facts.update_message):
            return self
        return self._replace(
            facts=facts._replace(update="", update_message=""),
            remark="its last update was rolled back",
        )

    def without_new_domains(self) -> Progress:
        """Return the progress with only a remark on the domains that have never answered."""
        remark = self.facts.fault or self.remark
        return self._replace(facts=self.facts.without_new_domains(), remark=remark)

    def awaited(self) -> Progress:
        """Return the progress of a service on whose completion another service depends."""
        return self._replace(facts=self.facts._replace(is_awaited=True))

    @property
    def event(self) -> ServiceEvent:
        """The progress as an event, with a reason while the service is not done."""
        facts = self.facts
        return ServiceEvent(
            name=self.name,
            phase=self.phase,
            running=facts.filled,
            wanted=facts.wanted,
            is_job=facts.is_job,
            reason=self._reason(),
            former=facts.former,
            waits_for=self.waits_for.cause,
            wait_s=self.waits_for.longest_s,
        )

    @property
    def _shows_fault(self) -> bool:
        """Whether a task is faulty, except for a closed port in the first seconds of its start."""
        return any(task.state == "running" or self.waiting for task in self.facts.faulty)

    def _reason(self) -> str:
        """Return the most important thing to say about the service; "" if there is none."""
        facts = self.facts
        restart_loop = f"{RESTART_LOOP}: {RESTART_LOOP_REMEDY}" if facts.loops else ""
        if facts.is_done:
            return restart_loop or self.remark
        if facts.is_up:
            return NOT_COMPLETED
        culprits = facts.recoverable or facts.hopeless or _recent_failures(facts)
        if errors := [facts.error_of(task) for task in culprits if task.error]:
            return errors[-1]
        if self._shows_fault and not facts.unplaced:
            return facts.fault
        return self.waiting[0] if self.waiting else restart_loop

    @property
    def line(self) -> str:
        """The progress in one line."""
        return service_line(self.event)


def progress_of(
    service: Service,
    current: Collection[Task],
    everything: Collection[Task],
    seen: Collection[str],
    phases: Mapping[str, str] | None = None,
) -> Progress:
    """Return the progress of a service.

    Args:
        service: as listed with counts (``status=true``).
        current: its tasks that were made from its present spec.
        everything: all its tasks.
        seen: tasks and updates (see `update_id`) that had ended before the deployment.
        phases: of the existing services by name, as it may depend on them; "" if not known.
    """
    if is_scheduled(service):  # its runs are no part of a deployment
        idle = ServiceFacts(name=service["Spec"]["Name"], tasks=(), wanted=0)
        warnings = task_warnings(by_age(current)[-1:])
        return Progress(
            facts=idle,
            remark=schedule_line(service),
            warnings=warnings,
            has_next_run=bool(service["Schedule"].get("NextAt")),
        )
    if job_mode(service):
        iteration = _iteration(service.get("JobStatus") or {})
        current = [task for task in current if _iteration(task) == iteration]
    waits_for = () if current else _waits_for(service, phases or {})
    facts = _facts(service, current, everything, seen, waits=bool(waits_for))
    pending = [task for task in current if _is_waiting(task) and _is_wanted(task)]
    blamed = facts.culprits if facts.stopped else facts.hopeless or facts.given_up or facts.failed
    ids = {task.id for task in blamed} or {task["ID"] for task in pending}
    ids = ids or {task.id for task in facts.brief_runs}
    if not facts.stopped:
        ids |= {task.id for task in facts.without_new_domains().faulty}
        ids = ids or {task.id for task in facts.silent}
    return Progress(
        facts=facts,
        waiting=tuple(dict.fromkeys(filter(None, map(_reason, pending)))) or waits_for,
        waits_for=_waits_to_start(service, current, everything),
        culprits=tuple(
            failed_task(facts.name, task) for task in by_age(everything) if task["ID"] in ids
        ),
        running_since=max(
            (
                task["Status"].get("Timestamp", "")
                for task in current
                if state_of(task) == "running"
            ),
            default="",
        ),
        remark=_about_ports(service, facts) or schedule_line(service),
        warnings=task_warnings(current),
        may_be_running_job=_may_be_running_job(service, facts),
        problem=service["ServiceStatus"].get("Problem") if "ServiceStatus" in service else None,
    )


def _may_be_running_job(service: Service, facts: ServiceFacts) -> bool:
    """Whether a service that has not completed may be a job.

    One without a restart policy counts only if an earlier task of it has completed for good.
    """
    was_job = any(task.message == COMPLETED_FOR_GOOD for task in facts.tasks)
    may_end = facts.may_end or (was_job and not facts.has_restart_policy)
    return may_end and facts.is_unfinished and not _is_server(service)


def _is_server(service: Service) -> bool:
    """Whether a service has published ports, a domain or a health check in its spec."""
    spec = service["Spec"]
    container = (spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}
    test = (container.get("Healthcheck") or {}).get("Test") or ["NONE"]
    ports = (spec.get("EndpointSpec") or {}).get("Ports")
    return bool(ports or routes_of(spec.get("Labels") or {}) or test[0] != "NONE")


def _facts(
    service: Service,
    current: Collection[Task],
    everything: Collection[Task],
    seen: Collection[str],
    *,
    waits: bool,
) -> ServiceFacts:
    """Collect what the rollout rules judge; with `waits` the service waits for dependencies."""
    present = {task["ID"] for task in current}
    update = {} if update_id(service) in seen else service.get("UpdateStatus") or {}
    policy = (service["Spec"].get("TaskTemplate") or {}).get("RestartPolicy") or {}
    labels = service["Spec"].get("Labels") or {}
    facts = ServiceFacts(
        name=service["Spec"]["Name"],
        tasks=tuple(
            TaskFacts(
                id=task["ID"],
                place=_place(service, task),
                state=state_of(task),
                error=_reason(task),
                message=task.get("Status", {}).get("Message", ""),
                is_wanted=_is_wanted(task),
                is_present=task["ID"] in present,
                is_new=task["ID"] not in seen,
                failed_soon=state_of(task) == "failed" and _has_failed_soon(task),
                since_s=_since_s(task),
                is_brief=state_of(task) == "complete" and _is_brief(task),
                failed_check=_failed_check(task),
                open_ports=tuple(task.get("Status", {}).get("OpenPorts", ())),
                closed_ports=tuple(task.get("Status", {}).get("ClosedPorts", ())),
                never_listened="PortWait" in task.get("Status", {}),
            )
            for task in by_age(everything)
        ),
        wanted=_wanted(service, everything),
        is_job=job_mode(service),
        restart=policy.get("Condition") or "any",
        has_restart_policy=bool(policy),
        max_attempts=policy.get("MaxAttempts") or 0,
        update=update.get("State", ""),
        update_message=update.get("Message", ""),
        waits=waits,
        is_judged_by_cluster=_is_judged_by_cluster(service),
        domains=domain_facts(labels, service.get("AnsweredDomains", ())),
    )
    if "Global" not in (service["Spec"].get("Mode") or {}):
        return facts
    ended = ended_places(facts.tasks, facts.restart)
    if not ended:
        return facts
    # The server does not count the nodes on which a global service has ended for good.
    active = {task.place for task in facts.tasks if task.is_wanted}
    return facts._replace(wanted=len(ended | active))


def is_given_up(service: Service, current: Collection[Task]) -> bool:
    """Whether tasks of a service have failed, and none is tried again or only after a long pause.

    `current` are those that were made from its present spec.
    """
    facts = progress_of(service, current, current, ()).facts
    if not current or facts.is_done:
        return False
    alive = [task for task in current if _is_wanted(task) and not has_ended(task)]
    if not alive:
        return bool(facts.hopeless)
    if any(task["DesiredState"] != "ready" for task in alive):
        return False
    ended = [task["ID"] for task in current if has_ended(task)]  # the pause grows with each
    return progress_of(service, current, current, ended).facts.crashes_before >= MOST_CRASHES


def may_resume(service: Service, current: Collection[Task]) -> bool:
    """Whether an update is paused for a task that has become healthy since, or is still starting.

    `current` are the tasks that were made from the service's present spec.
    """
    if update_state(service) not in PAUSED:
        return False
    culprits = progress_of(service, current, current, ()).facts.culprits
    return any(
        task.state == "starting" or (task.state == "running" and task.failed_check is None)
        for task in culprits
        if task.is_wanted
    )


def rolls_back_on_failure(service: Service) -> bool:
    """Whether a service asks for the rollback of a failed update, and has a spec to return to."""
    config = service["Spec"].get("UpdateConfig") or {}
    return config.get("FailureAction") == "rollback" and "PreviousSpec" in service


def job_mode(service: Service) -> bool:
    """Whether a service's tasks run to their end, once."""
    mode = service["Spec"].get("Mode") or {}
    return "ReplicatedJob" in mode or "GlobalJob" in mode


def update_state(service: Service) -> str:
    """Return the state of a service's last update; "" if it has had none."""
    return str((service.get("UpdateStatus") or {}).get("State", ""))


def update_id(service: Service) -> str:
    """Identify a service's update in its present state: the ID changes with the state."""
    update = service.get("UpdateStatus") or {}
    return f"{service['ID']} {update.get('State', '')} {update.get('StartedAt', '')}"


def past_rollback(service: Service) -> frozenset[str]:
    """Return the `update_id`s of a rollback that has ended or was requested: it is no failure."""
    update = service.get("UpdateStatus") or {}
    if not _is_past_failure(update.get("State", ""), update.get("Message", "")):
        return frozenset()
    return frozenset(
        update_id({**service, "UpdateStatus": {**update, "State": state}})
        for state in ("rollback_started", "rollback_completed")
    )


def _is_past_failure(state: str, message: str) -> bool:
    return state == "rollback_completed" or message == REQUESTED_ROLLBACK


def _about_ports(service: Service, facts: ServiceFacts) -> str:
    """Return why a service that is done does not serve its ports; "" if it does."""
    named = (service["Spec"].get("EndpointSpec") or {}).get("Ports") or ()
    if named and facts.has_completed:
        return _UNSERVED
    if "Endpoint" not in service:
        return ""
    if "StackyardPortSettings" in service["Endpoint"]:  # its networks may have closed some ports
        named = service["Endpoint"]["Spec"].get("Ports") or ()
    given = {port.get("PublishedPort") for port in service["Endpoint"].get("Ports") or ()}
    for port in named:
        number = port.get("PublishedPort")
        if number and number not in given:
            if service["Spec"]["Name"] == PROXY_SERVICE:
                return f"gets port {number} when no other service publishes it"
            return f"gets port {number} when --prune has removed the service that has it"
    return ""


def failed_task(service: str, task: Task) -> FailedTask:
    """Return a task of a service as the reason of a failure."""
    return FailedTask(
        service=service,
        task_id=task["ID"],
        slot=task.get("Slot", 0),
        node_id=task.get("NodeID", ""),
        reason=_reason(task),
        exit_code=_exit_code(task),
        has_terminal=bool(((task.get("Spec") or {}).get("ContainerSpec") or {}).get("TTY", False)),
        may_have_logs=state_of(task) in ("failed", "complete", "shutdown", "running", "starting"),
    )


def _recent_failures(facts: ServiceFacts) -> list[TaskFacts]:
    """Return the failed tasks, except those whose replacement has since been stopped on purpose."""
    order = {task.id: number for number, task in enumerate(facts.tasks)}
    stopped = {task.place: order[task.id] for task in facts.tasks if task.state == "shutdown"}
    return [task for task in facts.failed if order[task.id] > stopped.get(task.place, -1)]


def _has_failed_soon(task: Task) -> bool:
    """Whether a task failed at its start, allowing for the longest pause before a restart."""
    created = task.get("CreatedAt")
    ended = task["Status"].get("Timestamp")
    if not created or not ended:
        return False
    policy = (task.get("Spec") or {}).get("RestartPolicy") or {}
    pause_s = max(_LONGEST_PAUSE_S, (policy.get("Delay") or 0) / 1e9)
    return unix_time(ended) - unix_time(created) < pause_s + _SOON_S


def _is_brief(task: Task) -> bool:
    """Whether a task ended at once, allowing for the delay of its restart."""
    created = task.get("CreatedAt")
    if not created or not _since_s(task):
        return False
    return _since_s(task) - unix_time(created) < _restart_delay_s(task.get("Spec")) + BRIEF_RUN_S


def _failed_check(task: Task) -> CheckFacts | None:
    status = task.get("Status", {})
    if "UnhealthySince" not in status:
        return None
    return CheckFacts(
        since_s=unix_time(status["UnhealthySince"]),
        lead_s=status.get("UnhealthyAfter", 0) / 1e9,
        has_data=status.get("HasData", False),
    )


def _since_s(task: Task) -> float:
    """Return when a task got into its state; 0 if that is unknown."""
    timestamp = task.get("Status", {}).get("Timestamp")
    return unix_time(timestamp) if timestamp else 0.0


def _restart_delay_s(template: Json | None) -> float:
    delay_ns: int | None = ((template or {}).get("RestartPolicy") or {}).get("Delay")
    return RESTART_DELAY_S if delay_ns is None else delay_ns / 1e9


def _is_wanted(task: Task) -> bool:
    return task.get("DesiredState") in ("ready", "running", "complete")


def _is_waiting(task: Task) -> bool:
    """Whether the task has no node yet, or its node says why it does not run, as for a hook."""
    has_reason = bool(task.get("Status", {}).get("Err"))
    return state_of(task) in ("new", "allocated", "pending") or (
        has_reason and state_of(task) in ("accepted", "preparing", "starting")
    )


def _reason(task: Task) -> str:
    status = task.get("Status", {})
    return status.get("Err") or (status.get("Message", "") if status.get("State") else "")


def _iteration(owner: Task | JobStatus) -> int:
    """The run of a job that a task, or its service's status, belongs to."""
    return int((owner.get("JobIteration") or {}).get("Index", 0))


def _wanted(service: Service, everything: Collection[Task]) -> int | None:
    """Return how many tasks a service should have; None while that is not known."""
    mode = service["Spec"].get("Mode") or {}
    status = service.get("ServiceStatus")
    placement = (service["Spec"].get("TaskTemplate") or {}).get("Placement") or {}
    if STOPPED_CONSTRAINT in (placement.get("Constraints") or ()):
        return 0
    if "GlobalJob" in mode:
        if status is None:
            return None
        return (status["DesiredTasks"] + status.get("CompletedTasks", 0)) or None
    if "ReplicatedJob" in mode:
        total = (mode["ReplicatedJob"] or {}).get("TotalCompletions")
        return 1 if total is None else total
    if "Global" not in mode:
        replicas = (mode.get("Replicated") or {}).get("Replicas")
        return 1 if replicas is None else replicas
    # a task that waits for its restart is wanted too, but Docker Swarm does not count it
    live = {t.get("NodeID") for t in everything if t.get("DesiredState") in ("ready", "running")}
    return max(status["DesiredTasks"] if status else 0, len(live)) or None


def _place(service: Service, task: Task) -> object:
    """Return the slot or node that a task fills. A job's slots begin at 0, which the API omits."""
    if "ReplicatedJob" in (service["Spec"].get("Mode") or {}):
        return task.get("Slot", 0)
    return task.get("Slot") or task.get("NodeID")


def _waits_for(service: Service, phases: Mapping[str, str]) -> tuple[str, ...]:
    """Return one text that names the unmet dependencies of a service; () if it has none at all."""
    labels: Mapping[str, str] = service["Spec"].get("Labels") or {}
    is_met = {
        f"{name} {_CONDITIONS[one.condition]}": phases.get(name) in _MET_IN[one.condition]
        for name, one in dependencies_of(labels).items()
        if one.required or name in phases
    }
    # if all are met, the managers have yet to see that
    names = [text for text in is_met if not is_met[text]] or list(is_met)
    return (f"waits for {', '.join(names)}",) if names else ()


def _waits_to_start(
    service: Service, current: Collection[Task], everything: Collection[Task]
) -> StartWait:
    """What a task waits for that is prepared but must not start yet, and for how many seconds."""
    held = {_place(service, task) for task in current if task.get("DesiredState") == "ready"}
    if not held:
        return StartWait()
    template = service["Spec"].get("TaskTemplate") or {}
    stopping = any(
        _place(service, task) in held and not _is_wanted(task) and not has_ended(task)
        for task in everything
    )
    if stopping:
        grace_ns = (template.get("ContainerSpec") or {}).get("StopGracePeriod")
        return StartWait("old task", _STOP_GRACE_S if grace_ns is None else grace_ns / 1e9)
    if any(_place(service, task) in held and state_of(task) == "failed" for task in current):
        return StartWait("next try", _restart_delay_s(template))
    return StartWait()


def _is_judged_by_cluster(service: Service) -> bool:
    """Whether the cluster rolls back a failing update by itself, and says how it ended."""
    state = update_state(service)
    rolls_back = rolls_back_on_failure(service)
    return (rolls_back and state in ("", "updating")) or state == "rollback_started"


def _exit_code(task: Task) -> int | None:
    status = task.get("Status", {})
    container = status.get("ContainerStatus") or {}
    if status.get("State") not in ("failed", "complete") or not container.get("ContainerID"):
        return None
    code: int = container.get("ExitCode", 0)
    never_started = status.get("State") == "failed" and not code
    return None if never_started else code
