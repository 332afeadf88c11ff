"""Decides whether a service of a deployment is done, and defines the states of a deployment.

Two programs apply these rules. `stack` judges what the API shows it
(`stack.deploy.waiting.progress`). For ``stack deploy --atomic`` the leader judges stored objects,
whatever becomes of the client (`cluster.orchestrator.rollout_outcome`). Both describe each service
as `ServiceFacts`:

- A service is done when each of its slots, or of its nodes, has a task that runs or has completed
  for good, and no update is under way. The tasks of a job must have completed, and so must those of
  a service whose completion another service of the deployment waits for.
- A running task fills no slot while it is unhealthy, or silent: the port of one of its service's
  domains is not open. Most rules leave out the domains that have never answered.
- `rollout_verdicts` concludes from these facts whether the deployment has failed.

The messages of tasks and revisions below are stored, and are compared as a whole, also by other
releases and by the dashboard. So they are part of the stored format, and are not reworded.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from itertools import takewhile
from typing import Final, Literal, NamedTuple, Self

from stack.engine_api.docker_phrases import (
    NO_PROGRAM,
    NO_SUITABLE_NODE,
    UNHEALTHY,
    task_in_update_message,
    update_cause,
)
from stack.engine_api.extensions import dependencies_of, routes_of
from stack.engine_api.phrases import NOT_HEALTHY_YET, PORT_CLOSED, RESTORE_COMMAND
from stack.engine_api.task_states import ENDED

RolloutState = Literal["under way", "held", "going back", "back", "stuck"]
"""A watched deployment is "held" once it has succeeded, and "back" once it is rolled back."""

RolloutFailure = Literal["", "failed", "unschedulable", "timed out"]

UNDECIDED: Final = ("under way", "going back")
"""States in which the managers have not decided yet, or not carried out what they decided."""

LONGEST_ROLLOUT_S: Final = 7 * 24 * 3600
"""How long the managers watch a deployment at most, and let its tasks run."""

UNPLACED_S: Final = 10.0
"""How long a task may find no node."""

STEADY_AFTER_FAILURE_S: Final = 5.0
"""How long all tasks must run once one of them has failed."""

MOST_CRASHES: Final = 3
"""Failures in one slot after which a service is not waited for."""

RESTART_DELAY_S: Final = 5.0
"""The cluster's default, which applies where a spec has none."""

BRIEF_RUN_S: Final = 5.0
"""A task that exits this soon after its restart delay would never count as running steadily."""

FIRST_START_S: Final = 240
"""How long a container with a volume and no start period may fail its first health checks.

This is shorter than a deployment's default timeout, so an update ends with the task's error.
"""

UPDATING: Final = ("updating", "rollback_started")
"""States of an update that has not ended."""

PAUSED: Final = ("paused", "rollback_paused")
"""States of an update that has failed, and was left as it is."""

REQUESTED_ROLLBACK: Final = "manually requested rollback"
"""Message of a rollback that no failure has caused, while it is under way."""

AFTER_FAILURE: Final = "after {} failed"
ROLLBACK_TO: Final = "rollback to {}"
"""Messages of revisions, with the number of an earlier one."""

BACK_AFTER_FAILURE: Final = "back to {}, as {} failed"
"""Message of the revision with which the managers have undone an atomic deployment."""

AS_ROLLED_BACK: Final = "as rolled back"
"""Message of a revision that records the state after automatic rollbacks of services."""

PRUNED: Final = "pruned"
"""Message of a revision that records the removal of objects that the files no longer name."""

REJECTED_BY_ENFORCER: Final = "task rejected by constraint enforcer"
"""Message of a task that its node no longer fits; another node may run its replacement."""

LOST_WITH_ENGINE: Final = "stopped with its host or Docker Engine"
"""Message of a failed task whose exit code, even 0, says nothing about its work."""

COMPLETED_FOR_GOOD: Final = "finished for good"
STOPPED_FROM_OUTSIDE: Final = "stopped from outside"
"""Messages of complete tasks. A stored task may say only "finished".

The first is for a service with `MAY_COMPLETE_LABEL` whose container has ended by itself. With the
second the container got a signal through its engine, or ended while its node could not watch.
"""

NOT_COMPLETED: Final = "it has not completed yet"

RESTART_LOOP: Final = "it ends with exit code 0 and is started again"
RESTART_LOOP_REMEDY: Final = 'a job needs restart: "no", a server restart: always'

_NO_LOOP: Final = (COMPLETED_FOR_GOOD, STOPPED_FROM_OUTSIDE)
_STOPPED: Final = {
    "paused": "the update is paused",
    "rollback_started": "the update is being rolled back",
    "rollback_paused": "the rollback is paused",
    "rollback_completed": "the update was rolled back",
}


class DomainFacts(NamedTuple):
    """A domain that leads to a port of a service."""

    address: str
    port: int
    has_answered: bool  # at any time, also on another port


class CheckFacts(NamedTuple):
    """The failed health check of a container that its node leaves running."""

    since_s: float  # when it turned unhealthy, in seconds since the epoch
    lead_s: float = 0.0  # for how long its checks had failed by then
    has_data: bool = False


class TaskFacts(NamedTuple):
    """What the rules need to know of a task."""

    id: str
    place: object  # its slot, or its node if the service runs one task on each
    state: str  # as the API spells it
    error: str = ""  # why it is in this state
    message: str = ""  # the other text of its status
    is_wanted: bool = True  # it is to run or to complete, and not to stop
    is_present: bool = True  # it was made from the present spec
    is_new: bool = True  # it belongs to this deployment, and had not ended before
    failed_soon: bool = False  # it failed soon after it was created
    since_s: float = 0.0  # when it got into its state, in seconds since the epoch
    is_brief: bool = False  # that was within `BRIEF_RUN_S` of the time at which it could start
    failed_check: CheckFacts | None = None
    open_ports: tuple[int, ...] = ()
    closed_ports: tuple[int, ...] = ()
    never_listened: bool = False  # it has ended while it waited for the port of a domain

    @property
    def has_failed(self) -> bool:
        """Whether it has crashed, or has exited with 0 in place of serving its domain."""
        return self.state == "failed" or (self.state == "complete" and self.never_listened)

    @property
    def has_check_error(self) -> bool:
        """Whether its error is that of a health check; a stopped task keeps such an error."""
        return UNHEALTHY in self.error or NOT_HEALTHY_YET.begins(self.error)

    def is_silent_on(self, domain: DomainFacts) -> bool:
        """Whether the domain's port is closed, or has changed since the node's last report.

        A report may have no ports yet, or leave out that of a domain that has never answered.
        """
        if domain.has_answered and (self.open_ports or self.closed_ports):
            return domain.port not in self.open_ports
        return domain.port in self.closed_ports


class Failure(NamedTuple):
    """Why a deployment has failed, and the task that is to blame, if there is one."""

    kind: RolloutFailure
    reason: str
    task_id: str = ""


class ServiceFacts(NamedTuple):
    """What the rules need to know of a service."""

    name: str
    tasks: tuple[TaskFacts, ...]  # the oldest first
    wanted: int | None  # slots or nodes that are to have a task; None if a global service has none
    is_job: bool = False  # its tasks run to their end, once
    restart: str = "any"  # the condition of its restart policy
    has_restart_policy: bool = False  # its spec says when to restart
    max_attempts: int = 0  # how often a failed task is replaced; 0 for any number
    update: str = ""  # the state of its update if that belongs to this deployment, else ""
    update_message: str = ""
    unplaced_s: float = 0.0  # for how long `is_unplaced` has held
    waits: bool = False  # it has not started because it waits for another service
    is_judged_by_cluster: bool = False  # the cluster rolls a failing update back by itself
    is_awaited: bool = False  # another service of the deployment depends on its completion
    domains: tuple[DomainFacts, ...] = ()

    def without_new_domains(self) -> Self:
        """Return the facts without the domains that have never answered."""
        return self._replace(domains=tuple(one for one in self.domains if one.has_answered))

    @property
    def filled(self) -> int:
        """How many slots or nodes have a task that works, or that has completed for good."""
        if self.is_job:
            return len(self._completed)
        running = {
            task.place
            for task in self._started
            if task.state == "running" and not (task.failed_check or self._silent_domains(task))
        }
        return len(running | self._completed)

    @property
    def unhealthy(self) -> list[TaskFacts]:
        """The starting and running tasks whose health check has failed."""
        return [task for task in self._started if task.failed_check]

    @property
    def silent(self) -> list[TaskFacts]:
        """The starting and running tasks that one of the domains does not reach."""
        return [task for task in self._started if self._silent_domains(task)]

    @property
    def faulty(self) -> list[TaskFacts]:
        """The unhealthy tasks, or else the silent ones."""
        return self.unhealthy or self.silent

    @property
    def fault(self) -> str:
        """What is wrong with the newest of the `faulty` tasks; "" if there is none."""
        faulty = self.faulty
        return self.error_of(faulty[-1]) if faulty else ""

    def error_of(self, task: TaskFacts) -> str:
        """Return the error of a task, with the domain that it does not serve."""
        if task.never_listened and task.has_failed:
            ending = task.error if task.state == "failed" else "it ended with exit code 0"
            return f"{ending}, before it answered for {self._awaited_by(task)}"
        domains = self._silent_domains(task)
        if not domains or task.failed_check or task.state in ENDED:
            return task.error
        domain = domains[0]
        if domain.port not in task.closed_ports:
            return f"port {domain.port} of {domain.address} has not been checked yet"
        cause = f"{PORT_CLOSED}{domain.port}"
        if PORT_CLOSED.after(task.error).partition(":")[0] == str(domain.port):
            cause = task.error  # the node may know why
        return f"{domain.address} does not answer: its container {cause}"

    @property
    def stopped(self) -> str:
        """Why the update does not go on, "" if it does."""
        if self.update not in _STOPPED or self._has_completed_early:
            return ""
        state = _STOPPED[self.update]
        if (cause := update_cause(self.update_message)) is not None:
            return f"{state}{cause}"
        return f"{state}: {self.update_message}" if self.update_message else state

    @property
    def is_filled(self) -> bool:
        """Whether all that is wanted runs or has completed."""
        return self.wanted is not None and self.filled >= self.wanted

    @property
    def is_up(self) -> bool:
        """Whether it is filled, and no update is under way."""
        return self.is_filled and not self.stopped and self.update not in UPDATING

    @property
    def is_done(self) -> bool:
        """Whether it is up, and has completed if that is awaited."""
        return self.is_up and not (self.is_awaited and self.may_end and self.is_unfinished)

    @property
    def may_end(self) -> bool:
        """Whether its spec says that a task is not replaced once it has completed."""
        return self.is_job or self.restart in {"none", "on-failure"}

    @property
    def is_unfinished(self) -> bool:
        """Whether one of its slots or nodes has no task that has completed for good."""
        return len(self._completed) < (self.wanted or 0)

    @property
    def has_completed(self) -> bool:
        """Whether it is done, and all its tasks have ended well: a job, or another one-shot."""
        return self.is_done and (self.is_job or 0 < (self.wanted or 0) <= len(self._completed))

    @property
    def loops(self) -> bool:
        """Whether the last two tasks of a slot exited with 0, and only the default restarts it."""
        if self.is_job or self.has_restart_policy:
            return False
        in_a_row: Counter[object] = Counter()
        for task in self.tasks:
            if task.is_present and task.state in ENDED:
                is_again = task.message not in _NO_LOOP
                is_again &= task.state == "complete"
                in_a_row[task.place] = in_a_row[task.place] + 1 if is_again else 0
        return max(in_a_row.values(), default=0) > 1

    @property
    def brief_runs(self) -> list[TaskFacts]:
        """The latest tasks of this deployment that exited with 0 at once and were replaced.

        They are those of the slot that has the most of them in a row.
        """
        if self.is_job or self.restart != "any":
            return []
        in_a_row: dict[object, list[TaskFacts]] = {}
        for task in self._new:
            if task.state == "complete" and task.is_brief and task.message not in _NO_LOOP:
                in_a_row.setdefault(task.place, []).append(task)
            elif task.state in ENDED:
                in_a_row.pop(task.place, None)
        return max(in_a_row.values(), key=len, default=[])

    @property
    def failed(self) -> list[TaskFacts]:
        """The tasks that ran in this deployment and failed."""
        return [task for task in self._new if task.has_failed]

    @property
    def has_failed_before(self) -> bool:
        """Whether a task of the present spec failed before this deployment: it may crash again."""
        return any(t.is_present and not t.is_new and t.state == "failed" for t in self.tasks)

    @property
    def crashes(self) -> int:
        """The highest number of failed tasks in one slot.

        For a slot that fails in this deployment, the failures in a row just before the deployment
        count too, as they have the same cause.
        """
        new = Counter(task.place for task in self.failed)
        return max(
            (number + self._crashes_before(place) for place, number in new.items()), default=0
        )

    @property
    def crashes_before(self) -> int:
        """How often tasks failed one after the other right before this deployment, in one slot."""
        return max(map(self._crashes_before, {task.place for task in self.tasks}), default=0)

    @property
    def hopeless(self) -> list[TaskFacts]:
        """The tasks that cannot run and are not replaced, or whose replacements cannot either."""
        is_last = self.restart == "none" or 0 < self.max_attempts < self.crashes
        return [
            task
            for task in self._new
            if _is_hopeless(task, is_last_attempt=is_last)
            or (self.may_end and task.has_failed and task.state == "complete")
        ]

    @property
    def given_up(self) -> list[TaskFacts]:
        """The failed tasks of slots that have used up their attempts, counting earlier ones."""
        if not self.max_attempts:
            return []
        present = [task for task in self.tasks if task.is_present]
        alive = {task.place for task in present if task.is_wanted and task.state not in ENDED}
        ended = [task for task in present if task.state in {"complete", "failed", "rejected"}]
        attempts = Counter(task.place for task in ended)
        return [
            task
            for task in ended
            if task.state == "failed"
            and attempts[task.place] > self.max_attempts
            and task.place not in alive | self._completed
        ]

    @property
    def former(self) -> int:
        """How many tasks of an earlier spec still run."""
        return sum(not task.is_present and task.state == "running" for task in self.tasks)

    @property
    def unplaced(self) -> list[TaskFacts]:
        """The tasks that no node can take."""
        return [
            task
            for task in self.tasks
            if task.is_present
            and task.is_wanted
            and task.state == "pending"
            and NO_SUITABLE_NODE in task.error
        ]

    @property
    def recoverable(self) -> list[TaskFacts]:
        """The tasks that wait for a lost volume that can be restored from a backup."""
        return [task for task in self.unplaced if RESTORE_COMMAND.is_in(task.error)]

    @property
    def is_unplaced(self) -> bool:
        """Whether a task finds no node, or no node is there for a global service."""
        return bool(self.unplaced) or (self.wanted is None and not self.waits)

    @property
    def culprits(self) -> list[TaskFacts]:
        """The tasks that an update stopped for: the one that its message names, or all that failed.

        They may be of a spec that has been rolled back.
        """
        named = task_in_update_message(self.update_message)
        new = [task for task in self.tasks if task.is_new]
        failed = [task for task in new if task.has_failed or task.state == "rejected"]
        undone = [task for task in new if not task.is_present and task.has_check_error]
        return [task for task in self.tasks if task.id == named] or failed or undone

    def _awaited_by(self, task: TaskFacts) -> str:
        """Name the domains for which a task has waited; an undone spec may have had other ports."""
        names = [
            f"{domain.address} on port {domain.port}" if task.is_present else domain.address
            for domain in self.without_new_domains().domains
        ]
        return " and ".join(names) or "its domain"

    def _silent_domains(self, task: TaskFacts) -> list[DomainFacts]:
        return [domain for domain in self.domains if task.is_silent_on(domain)]

    @property
    def _started(self) -> list[TaskFacts]:
        wanted = (task for task in self.tasks if task.is_present and task.is_wanted)
        return [task for task in wanted if task.state in {"starting", "running"}]

    def _crashes_before(self, place: object) -> int:
        """Count the tasks of a slot that failed at their start, in a row, before this deployment.

        The count is 0 if a task of this deployment has run for a while before it failed.
        """
        present = [task for task in self.tasks if task.is_present and task.place == place]
        if not all(task.failed_soon for task in present if task.is_new and task.state == "failed"):
            return 0
        ended = [task for task in reversed(present) if not task.is_new]
        return sum(1 for _ in takewhile(lambda task: task.failed_soon, ended))

    @property
    def _new(self) -> list[TaskFacts]:
        return [task for task in self.tasks if task.is_present and task.is_new]

    @property
    def _completed(self) -> set[object]:
        """The slots or nodes whose task has completed and is not to be replaced."""
        complete = (task for task in self.tasks if task.is_present and task.state == "complete")
        ended = (task for task in complete if not task.has_failed)
        return {one.place for one in ended if self.may_end or one.message == COMPLETED_FOR_GOOD}

    @property
    def _has_completed_early(self) -> bool:
        """Whether an update paused only because its tasks completed soon."""
        is_enough = self.wanted is not None and len(self._completed) >= self.wanted
        return self.update == "paused" and is_enough


def domain_facts(labels: Mapping[str, str], answered: Collection[str]) -> tuple[DomainFacts, ...]:
    """Return a service's domains without redirects; `answered` are those that were ever served."""
    return tuple(
        DomainFacts(route.address, route.port, has_answered=route.address in answered)
        for route in routes_of(labels)
        if route.port
    )


def ended_places(tasks: Iterable[TaskFacts], restart: str) -> set[object]:
    """Return the nodes on which a global service's task has ended and is not restarted."""
    ends = {"none": ("complete", "failed"), "on-failure": ("complete",)}.get(restart, ())
    return {task.place for task in tasks if task.is_present and task.state in ends}


def awaited_services(labels: Iterable[Mapping[str, str]]) -> set[str]:
    """Return the names of the services on whose completion services with these labels depend."""
    return {
        name
        for of_service in labels
        for name, dependency in dependencies_of(of_service).items()
        if dependency.condition == "service_completed_successfully"
    }


def _is_hopeless(task: TaskFacts, *, is_last_attempt: bool) -> bool:
    if task.state == "rejected":
        return task.message != REJECTED_BY_ENFORCER
    return task.has_failed and (is_last_attempt or _lacks_program(task))


def _lacks_program(task: TaskFacts) -> bool:
    """Whether the image lacks the task's program, so that a replacement would fail too."""
    return any(sign in task.error for sign in NO_PROGRAM)
