"""Runs one task: carries out the steps that `task_machine` decides, and reports the states.

`worker` has a runner for each assigned task. The runner calls a `TaskController` (`executor`),
which controls the task's container.

An early check is a health check that the agent runs before the engine's first one is due. A task
that passes it counts as running, but is unconfirmed until the engine's own check passes.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

import msgspec

from cluster.agent.executor import Executor
from cluster.agent.first_start import FIRST_LOOK_S, pause_s, starting_s, time_left_s, with_advice
from cluster.agent.task_health import (
    is_spared,
    must_await,
    not_healthy_yet,
    ports_pause_s,
    with_failed_check,
    with_ports,
)
from cluster.agent.task_hooks import TaskHooks, has_post_start
from cluster.agent.task_machine import (
    Report,
    Step,
    is_waiting,
    next_step,
    report_of_failure,
    report_of_success,
    reports_before,
)
from cluster.errors import ClusterError, Unavailable
from cluster.model.ids import TaskId
from cluster.model.tasks.observed_container import PortState, completion_message, was_killed
from cluster.model.tasks.task import NO_ERROR, ContainerStatus, Task, TaskError, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, run_beside, wait_at_most
from stack.engine_api.anonymous_volumes import is_deployed
from stack.engine_api.rollout_rules import LOST_WITH_ENGINE

RETRY_PAUSE_S = 1.0  # before a failed step is repeated

DATABASES_PAUSE_S = 10.0
"""A mounted file that is or may become a SQLite database is looked at so often."""

_ENDING = frozenset({Step.REPORT_END, Step.REPORT_SHUTDOWN, Step.STOP_UNHEALTHY})

OnStatus = Callable[[TaskId, TaskStatus], None]
ReportWrites = Callable[[Task], Coroutine[Any, Any, None]]


class TaskRunner:
    """Runs one task, until the task is dismissed and its container is removed."""

    def __init__(
        self,
        task: Task,
        executor: Executor,
        on_status: OnStatus,
        clock: Clock,
        *,
        status: TaskStatus | None = None,
        wait_drained: Callable[[Task], Awaitable[None]],
        check_start: Callable[[Task], None] = lambda _: None,
        report_writes: ReportWrites | None = None,
    ) -> None:
        """Create a runner; `run` does the work.

        Args:
            task: as assigned.
            executor: runs the container.
            on_status: called with every new status.
            clock: for the timestamps of statuses.
            status: the last status before a restart of this process. The manager's replaces it if
                its state is later.
            wait_drained: waits until no node opens connections to a task that must stop.
            check_start: raises `Unavailable` while a task's container must not start.
            report_writes: waits until the leader knows which volumes a task has written to.
        """
        self.task = task  # as last assigned
        self.status = task.status  # the newest observed
        if status is not None and status.state >= task.status.state:
            self.status = status
        self._on_status = on_status
        self._clock = clock
        self._wait_drained = wait_drained
        self._check_start = check_start
        self._report_writes = report_writes
        self._is_dismissed = False
        self._logged_error = ""
        self._ports: list[PortState] = []  # of its domains, at the last look
        self._awaits_ports_since: Timestamp | None = None
        self._wake = asyncio.Event()
        self.ended = asyncio.Event()  # set when `run` returns
        self._attempt: asyncio.Task[ClusterError | None] | None = None  # of a step that takes long
        self._controller = executor.controller(task, self._wake.set)
        self._hooks = TaskHooks(self._controller)

    @property
    def is_at_work(self) -> bool:
        """Whether the task is wanted, and its container runs or has completed a job."""
        container = self._controller.container
        if container is None or not self.task.is_wanted or self.status.is_unhealthy:
            return False
        if self.task.is_of_job and container.exit_code == 0:
            return container.phase == "ended"
        return container.phase == "running" and not self.status.state.is_terminal

    @property
    def is_ending(self) -> bool:
        """Whether the task must stop or has ended, while its container may still run."""
        container = self._controller.container
        if self.ended.is_set() or (self.task.is_wanted and not self.status.state.is_terminal):
            return False
        if container is None:  # not examined yet, as after a restart of this process
            return TaskState.STARTING <= self.status.state <= TaskState.RUNNING
        return container.phase == "running"

    def update(self, task: Task) -> None:
        """Apply a newer assignment, and the manager's status if its state is later."""
        if task.desired_state < self.task.desired_state:
            task = msgspec.structs.replace(task, desired_state=self.task.desired_state)
        self.task = task
        self._controller.update(task)
        if task.status.state > self.status.state:
            self.status = task.status
        self._wake.set()
        if self._attempt is not None and not task.is_wanted:
            self._attempt.cancel()

    def dismiss(self) -> None:
        """Stop and remove the container, then end: the task is no longer assigned to the node."""
        self._is_dismissed = True
        self.update(msgspec.structs.replace(self.task, desired_state=TaskState.REMOVE))

    async def run(self) -> None:
        """Run the task until it is dismissed and its container is removed."""
        try:
            await self._examine()
            if self.status.runs_init_scripts:  # they may have ended while no agent was running
                self._amend(runs_init_scripts=False)
            first_start = self._controller.follow_first_start(self._report_first_start)
            await run_beside(self._take_steps(), first_start)
            self._controller.close()
        except Exception as bug:  # a bug with one task must not end the others
            log.exception("task runner failed", task=self.task.id)
            error = TaskError("internal-error", f"agent: internal error: {type(bug).__name__}")
            self._report(Report(TaskState.FAILED, None, error))
            await self._stop_after_bug()
        finally:
            self.ended.set()

    async def _take_steps(self) -> None:
        while not (self._next_step() is Step.IDLE and self._is_dismissed):
            await self._take(self._next_step())

    async def _stop_after_bug(self) -> None:
        """Stop the container: the task counts as failed and is replaced."""
        try:
            while isinstance(error := await self._act(Step.STOP), Unavailable):
                await self._pause(Step.STOP.value, error)
            if self._is_dismissed:
                error = await self._act(Step.REMOVE)
        except Exception:
            log.exception("container may still run", task=self.task.id)
        else:
            if error is not None:
                log.warning("container may still run", task=self.task.id, error=str(error))

    async def _examine(self) -> None:
        while True:
            try:
                return await self._controller.examine()
            except ClusterError as error:
                await self._pause("examine", error)

    def _next_step(self) -> Step:
        return next_step(
            self.status.state,
            self.task.desired_state,
            self._controller.container,
            has_hooks=has_post_start(self.task, self.status.hooks_done),
            has_time=self._has_time(),
            is_spared=is_spared(self.task, self.status, self._controller.container),
        )

    def _has_time(self) -> bool:
        return time_left_s(self.status, self._controller.container, self._clock.now()) > 0

    async def _take(self, step: Step) -> None:
        """Take one step, or wait if that is the step, and report what follows from it."""
        self._wake.clear()
        self._confirm_early_check()
        for report in reports_before(step, self.status.state):
            self._report(report)
        output = ""
        if step is Step.STOP_UNHEALTHY:
            if self.status.state is TaskState.RUNNING and not self.status.is_unhealthy:
                self._amend(is_unhealthy=True)  # so that it gets no new connections while it stops
            output = await self._controller.check_output()  # the stop makes later checks fail
            failed = await self._controller.check_failure()
            output = with_advice(output, self.task, self.status, is_broken=failed.is_broken)
        if step is Step.AWAIT_HEALTH:
            self._report_reachable()
            await run_beside(self._await_health(), self._check_early())
            return
        if step in {Step.REPORT_RUNNING, Step.WATCH}:
            await self._report_health()
        if step is Step.REPORT_RUNNING and await self._awaits_ports():
            await wait_at_most(ports_pause_s(self.status, self._clock.now()), self._wake.wait())
            return
        if step is Step.REPORT_RUNNING and await self._controller.is_initialising():
            await asyncio.sleep(RETRY_PAUSE_S)
            return
        if step is Step.WATCH:
            pause = DATABASES_PAUSE_S if await self._look_at_databases() else None
            await run_beside(wait_at_most(pause, self._wake.wait()), self._watch_ports())
            return
        if is_waiting(step):
            await self._wake.wait()
            return
        result = await self._result_of(step)
        if result is not None:
            if self._must_take_files_back(result.state):
                await self._controller.take_back()
            self._report(result, output)

    async def _result_of(self, step: Step) -> Report | None:
        """Carry out a step, and return what to report. Pause if the step has to be repeated."""
        error = await self._act(step)
        result = report_of_success(step, self._controller.container)
        if result is not None and step is Step.REPORT_END and await self._controller.is_lost():
            why = f"{result.error.text or 'task'}: {LOST_WITH_ENGINE}"
            result = Report(TaskState.FAILED, LOST_WITH_ENGINE, TaskError("lost-with-engine", why))
        if error is None:
            return result
        can_retry = isinstance(error, Unavailable)
        failure = None if can_retry else report_of_failure(step, error)
        if failure is None:
            self._report_delay(error)
            await self._pause(step.value, error)
        return failure

    def _must_take_files_back(self, next_state: TaskState) -> bool:
        """Whether the files that the task has put into volumes are withdrawn in `next_state`.

        They are if the task fails or is shut down before it ever ran, and when a one-off task ends.
        """
        has_never_run = self.status.state < TaskState.RUNNING and next_state > TaskState.COMPLETE
        is_end_of_one_off = bool(self.task.one_off) and next_state.is_terminal
        return has_never_run or is_end_of_one_off

    async def _await_health(self) -> None:
        """Report why a slow start is not healthy yet, until another step is due."""
        while self._next_step() is Step.AWAIT_HEALTH:
            self._wake.clear()
            await self._report_health()
            status = self.status  # an early check may pass meanwhile
            is_slow = starting_s(status, self._clock.now()) >= FIRST_LOOK_S
            is_explained = status.failed_check is not None or status.awaits_ports
            if is_slow and status.state is TaskState.STARTING and not is_explained:
                output = await self._controller.check_output()
                error = not_healthy_yet(output)
                if output and error.text != status.error and self.status is status:
                    self._report_hook(status.hooks_done, error)
            pause = pause_s(self.status, self._controller.container, self._clock.now())
            await wait_at_most(pause, self._wake.wait())

    async def _check_early(self) -> None:
        """Report the task as running if its check passes before the engine has noticed."""
        passes = self.status.state is TaskState.STARTING and await self._controller.passes_early()
        if passes:
            while await self._awaits_ports():  # noqa: ASYNC110 - the kernel has no event for it
                await asyncio.sleep(ports_pause_s(self.status, self._clock.now()))
            await self._controller.look_at_ports()
        if passes and self._next_step() is Step.AWAIT_HEALTH:
            self.status = msgspec.structs.replace(self.status, is_unconfirmed=True)
            self._report(Report(TaskState.RUNNING, "started"))
            self._wake.set()

    async def _report_health(self) -> None:
        """Report that a container that is left running has turned unhealthy, or has recovered."""
        container = self._controller.container
        if container is None or container.health != "unhealthy" or self._has_time():
            if self.status.failed_check is not None:
                self.status = self.status.with_error(NO_ERROR)
                self._amend(failed_check=None)
        elif self.status.failed_check is None:
            failed = await self._controller.check_failure()
            output = await self._controller.check_output()
            failed = msgspec.structs.replace(failed, has_data=container.has_data)
            log.info("task unhealthy", task=self.task.id)
            self._change(with_failed_check(self.task, self.status, failed, output))

    async def _awaits_ports(self) -> bool:
        """Look whether the task has to wait for the port of a domain, and report that."""
        await self._look_at_domain_ports()
        if not must_await(self.task, self._ports):
            return False
        self._awaits_ports_since = self._awaits_ports_since or self._clock.now()
        self._report(Report(TaskState.STARTING, TaskState.STARTING.spelled))
        self._report_reachable()
        self._change(with_ports(self.status, self._ports, self._clock.now()))
        return True

    async def _watch_ports(self) -> None:
        """Report when the port of a domain opens or closes, until cancelled."""
        while True:
            await self._look_at_domain_ports()
            self._change(with_ports(self.status, self._ports, self._clock.now()))
            if self.task.checks is None or not self.task.checks.has_ports:
                return
            await asyncio.sleep(ports_pause_s(self.status, self._clock.now()))

    async def _look_at_domain_ports(self) -> None:
        checks = self.task.checks
        if checks is not None and checks.has_ports:
            self._ports = await self._controller.port_states(checks)
        else:
            self._ports = []

    async def _look_at_databases(self) -> bool:
        """Report the SQLite files whose logs are not kept; return whether to look again later."""
        try:
            found = await self._controller.unsafe_databases()
        except ClusterError:
            return True
        if (found or ()) != self.status.unsafe_databases:
            self._amend(unsafe_databases=found or ())
        return found is not None

    def _confirm_early_check(self) -> None:
        """Report that the engine's health check has passed, if only an early check had so far.

        A rolling update monitors the task from that time on.
        """
        status = self.status
        container = self._controller.container
        awaits_confirmation = status.is_unconfirmed and status.state is TaskState.RUNNING
        if awaits_confirmation and container is not None and container.health == "healthy":
            ahead_ns = max(0, self._clock.now() - status.timestamp) if container.pid else 0
            self._amend(is_unconfirmed=False, head_start_ns=ahead_ns)

    async def _act(self, step: Step) -> ClusterError | None:
        """Carry out a step on the controller; return its error, or None if it has succeeded."""
        try:
            match step:
                case Step.PREPARE:
                    return await self._run_interruptibly(self._prepare())
                case Step.START:
                    self._check_start(self.task)
                    await self._controller.start()
                    await self._look_at_databases()
                case Step.POST_START:
                    return await self._run_interruptibly(self._post_start())
                case Step.REPORT_RUNNING if self.status.awaits_health:
                    await self._controller.look_at_ports()
                case Step.STOP | Step.STOP_UNHEALTHY:
                    if self.status.state is TaskState.RUNNING:
                        await self._wait_drained(self.task)
                    if self._has_started():
                        await self._hooks.run_pre_stop(self.task)
                    await self._shut_down()
                case Step.REPORT_SHUTDOWN if self.task.steps:
                    await self._controller.stop_steps()
                case Step.REMOVE:
                    await self._controller.remove()
            if step in _ENDING:  # a move or a restore takes the volume once the end is reported
                await self._controller.rescue_databases()
                return await self._await_report_of_writes()
        except ClusterError as error:
            return error
        return None

    async def _shut_down(self) -> None:
        """Stop the container, and note for the next report whether it had to be killed."""
        await self._controller.shutdown()
        container = self._controller.container
        if container is not None and was_killed(container):
            grace_ns = self.task.stop_grace_ns
            self.status = msgspec.structs.replace(self.status, killed_after_ns=grace_ns)

    async def _await_report_of_writes(self) -> ClusterError | None:
        """Wait for that report, unless the task is dismissed: then no leader awaits its end."""
        if self._report_writes is None or self._is_dismissed:
            return None
        return await self._run_interruptibly(self._report_writes(self.task))

    def _has_started(self) -> bool:
        """Whether the container is in use: `pre_stop` is not for one that failed to start."""
        status = self.status
        return not status.state.is_terminal and not has_post_start(self.task, status.hooks_done)

    async def _prepare(self) -> None:
        await self._controller.prepare()
        await self._hooks.run_steps(self.task, self.status.hooks_done, self._report_hook)

    async def _post_start(self) -> None:
        await self._hooks.restore_dumps(self.task, self.status.hooks_done, self._report_restore)
        self._report_reachable()
        await self._hooks.run_post_start(self.task, self.status.hooks_done, self._report_hook)

    async def _run_interruptibly(self, work: Coroutine[Any, Any, None]) -> ClusterError | None:
        """Do some work that a newer assignment can cancel, as a pull can take minutes."""

        async def attempt() -> ClusterError | None:
            try:
                await work
            except ClusterError as error:
                return error
            return None

        async with TaskGroup() as group:
            self._attempt = group.create_task(attempt())
            try:
                await asyncio.wait({self._attempt})
                if self._attempt.cancelled():
                    return Interrupted()
                return self._attempt.result()
            finally:
                self._attempt = None

    async def _pause(self, step: str, error: ClusterError) -> None:
        if isinstance(error, Interrupted):
            return
        if str(error) != self._logged_error:  # a task may wait for hours
            self._logged_error = str(error)
            log.warning("step failed, retrying", task=self.task.id, step=step, error=str(error))
        await asyncio.sleep(RETRY_PAUSE_S)

    def _report_delay(self, error: ClusterError) -> None:
        """Report why a task does not run yet, once for each reason."""
        if isinstance(error, Interrupted) or self.status.state >= TaskState.RUNNING:
            return
        self._change(self.status.with_error(TaskError("waiting", str(error))))

    def _report_restore(self, done: int, running: TaskError) -> None:
        """Report that a dump is being read, or with `NO_ERROR` that this is over."""
        self.status = msgspec.structs.replace(self.status, awaits_dump=running != NO_ERROR)
        self._report_hook(done, running)

    def _report_reachable(self) -> None:
        """Report that a starting container runs with all its data, so others may connect to it."""
        is_new = self.status.state is TaskState.STARTING and not self.status.awaits_health
        if is_new and is_deployed(self.task.service_labels):
            self._amend(awaits_health=True, container=self._container_status())

    def _report_first_start(self) -> None:
        controller = self._controller
        self._amend(
            warnings=tuple(controller.warnings),
            incomplete_data=controller.incomplete_data,
            runs_init_scripts=controller.runs_init_scripts,
        )

    def _report_hook(self, done: int, running: TaskError) -> None:
        """Report how many hooks have succeeded, and what runs now."""
        self.status = self.status.with_error(running)
        self._amend(hooks_done=done, container=self._container_status())

    def _amend(self, **members: Any) -> None:
        """Report a change of the status within the same state."""
        self.status = msgspec.structs.replace(self.status, **members)
        self._on_status(self.task.id, self.status)

    def _change(self, status: TaskStatus) -> None:
        """Report another status within the same state, if it differs."""
        if status != self.status:
            self.status = status
            self._on_status(self.task.id, status)

    def _report(self, report: Report, output: str = "") -> None:
        """Report a later state; the `output` of a health check stays out of this node's log."""
        if report.state <= self.status.state:
            return
        observed = self._controller.container
        if report.state is TaskState.COMPLETE and observed is not None:
            message = completion_message(observed, self.task.service_labels)
            report = report._replace(message=message)
        has_ports = observed is not None and not report.state.is_terminal
        hooks_done = self.status.hooks_done
        if observed is not None and observed.phase in {"running", "ended"}:
            hooks_done = max(hooks_done, len(self.task.steps))  # a status may have been lost
        warnings = self._controller.warnings if report.state >= TaskState.RUNNING else ()
        error = report.error
        if output:
            error = error._replace(text=f"{error.text}: {output}", detail=output)
        was_at_fault = self.status.failed_check is not None or self.status.awaits_ports
        if report.state is TaskState.SHUTDOWN and was_at_fault:
            error = TaskError(self.status.reason, self.status.error, self.status.detail)
        self.status = TaskStatus(
            state=report.state,
            timestamp=self._clock.now(),
            message=self.status.message if report.message is None else report.message,
            container=self._container_status(),
            ports=tuple(observed.ports) if observed is not None and has_ports else (),
            is_unconfirmed=self.status.is_unconfirmed,
            head_start_ns=self.status.head_start_ns,
            hooks_done=hooks_done,
            warnings=tuple(warnings) or self.status.warnings,
            incomplete_data=self.status.incomplete_data,
            unsafe_databases=() if report.state.is_terminal else self.status.unsafe_databases,
            runs_init_scripts=self._controller.runs_init_scripts,
            killed_after_ns=self.status.killed_after_ns,
            port_wait_ns=self._port_wait_ns() if report.state.is_terminal else 0,
        ).with_error(error)
        if report.state is TaskState.RUNNING:
            self.status = with_ports(self.status, self._ports, self._clock.now())
        if report.error.text:
            log.info("task failed", task=self.task.id, error=report.error.text)
        self._on_status(self.task.id, self.status)

    def _port_wait_ns(self) -> int:
        if not self.status.awaits_ports:
            return 0
        return self._clock.now() - (self._awaits_ports_since or self.status.timestamp)

    def _container_status(self) -> ContainerStatus | None:
        observed = self._controller.container
        if observed is None:
            return self.status.container
        return ContainerStatus(
            container_id=observed.container_id,
            pid=observed.pid,
            exit_code=observed.exit_code or 0,
            hostname=observed.hostname,
        )


class Interrupted(Unavailable):
    """A newer assignment has cancelled the step."""
