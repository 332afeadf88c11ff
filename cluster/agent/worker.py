"""Runs the tasks assigned to this node, with or without a manager.

The worker owns one `task_runner` for each assigned task. It works with:

- `session` passes on the dispatcher's messages with `apply`, while it is open. The first message
  of a session has the complete set of tasks, later ones have changes.
- `reporter` holds the newest status of each task until a manager has accepted it.
- `local_state` saves tasks and statuses, so that a restarted worker continues before it reaches a
  manager. Secrets, configs and logins are not saved (`task_dependencies`).
- `node_networks` has the node's view of the networks.

What the worker guarantees:

- Without a session nothing changes: tasks keep running as they were last assigned. Only a node
  that learns of its removal stops them.
- Cancelling `run` leaves the containers as they are. The next process adopts them.
- A task that is no longer assigned is stopped, and its container is removed. If it is assigned
  again meanwhile, the new runner starts when the old one has ended. A task that takes over one of
  its volumes waits too: the managers forget removed tasks of a node that is down, and cannot wait
  for them. After a restart of this process, both the stop and the wait continue.
- No container starts while one that it replaces still writes to its storage (`former_writers`).
- After each complete set, and after each start, containers without an assigned task are removed.
  This includes tasks that were removed while this process did not run.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.agent.assignments import apply
from cluster.agent.executor import Executor
from cluster.agent.local_state import LocalState, SavedState
from cluster.agent.node_networks import Acknowledge, NodeNetworks
from cluster.agent.reporter import Reporter
from cluster.agent.task_dependencies import TaskDependencies
from cluster.agent.task_runner import RETRY_PAUSE_S, ReportWrites, TaskRunner
from cluster.errors import ClusterError, Unavailable
from cluster.locality.former_writers import common_storage
from cluster.locality.runs import contested
from cluster.locality.storage import Storage
from cluster.model.ids import TaskId
from cluster.model.messages.logs import LogLine, LogOptions
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.messages import AssignmentsMessage, ManagerAddress, TaskStatusUpdate
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup


@dataclass(eq=False, repr=False)
class Worker:
    """The tasks of this node."""

    _executor: Executor
    _local_state: LocalState
    _clock: Clock
    _files: TaskDependencies
    _networks: NodeNetworks

    def __post_init__(self) -> None:
        """Read the local state; `run` continues from there.

        Raises:
            FatalStorageError: the local state cannot be read.
        """
        self.reporter = Reporter()
        self.report_writes: ReportWrites | None = None  # set before `run`; see `TaskRunner`
        self._runners: dict[TaskId, TaskRunner] = {}
        self._leaving: dict[TaskId, TaskRunner] = {}
        self._sweep_due = asyncio.Event()
        self._is_dropping = False  # then assignments are ignored
        self._group: TaskGroup | None = None
        saved = self._local_state.load()
        self.tasks = {task.id: task for task in saved.tasks}  # as assigned; others only read
        self._restored = {update.task_id: update.status for update in saved.statuses}
        self._restored_leaving = saved.leaving
        self.managers = saved.managers  # of the cluster, as last reported

    def task(self, task_id: TaskId) -> Task | None:
        """Return the assigned task of that ID, or None."""
        return self.tasks.get(task_id)

    def observed_task(self, task_id: TaskId) -> Task | None:
        """Return a task with its newest status, also while its container is being removed."""
        runner = self._leaving.get(task_id) or self._runners.get(task_id)
        return None if runner is None else runner.task.observed(runner.status)

    async def running_tasks(self, timeout_s: float) -> frozenset[TaskId]:
        """Return the wanted tasks whose containers run, or have completed a job.

        If the engine does not answer within `timeout_s`, the last known statuses decide.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                if self._runners:
                    await self._executor.wait_synced()
                return frozenset(
                    task_id for task_id, runner in self._runners.items() if runner.is_at_work
                )
        return frozenset(
            task_id
            for task_id, runner in self._runners.items()
            if runner.task.observed(runner.status).is_serving
        )

    async def run(self) -> None:
        """Run the tasks until cancelled; their containers then stay as they are."""
        async with TaskGroup() as group:
            self._group = group
            group.create_task(self._local_state.run(), name="local state")
            group.create_task(self._sweep_when_due(), name="sweep")
            group.create_task(self._networks.run(), name="networks")
            for task in self._restored_leaving:
                self._start(task, None)
                self._dismiss(task.id)
            for task in self.tasks.values():
                self._start(task, self._restored.get(task.id))
            self._restored = {}
            self._restored_leaving = ()

    def apply(self, message: AssignmentsMessage) -> None:
        """Apply a message of the dispatcher; `run` must be running."""
        if self._is_dropping:
            return
        self._files.apply(message)
        self._networks.apply(message)
        difference = apply(self.tasks, message)
        self.tasks = dict(difference.tasks)
        for task_id in difference.removed:
            self._dismiss(task_id)
        for task in difference.updated:
            self._runners[task.id].update(task)
        for task in difference.started:
            self._start(task, None)
        if message.is_complete:
            self._sweep_due.set()
        if difference.started or difference.updated or difference.removed:
            self._save_soon()

    def log(self, task: Task, options: LogOptions) -> AsyncGenerator[list[LogLine]]:
        """Read a task's log, as `Executor.log` does."""

        def is_wanted() -> bool:
            current = self.task(task.id)
            return current is not None and current.is_wanted

        return self._executor.log(task, options, is_wanted)

    async def acknowledge_views(self, send: Acknowledge) -> None:
        """Acknowledge applied views of the networks, as `NodeNetworks.acknowledge` does."""
        await self._networks.acknowledge(send)

    def update_managers(self, managers: Sequence[ManagerAddress]) -> None:
        """Save the addresses of the managers."""
        if managers and tuple(managers) != self.managers:
            self.managers = tuple(managers)
            self._save_soon()

    def stop_all(self) -> None:
        """Stop every task and keep its container, as the cluster has removed this node."""
        wanted = [task for task in self.tasks.values() if task.is_wanted]
        if not wanted:
            return
        log.warning("stopping all tasks, as this node was removed", tasks=len(wanted))
        self._networks.shorten_drains()
        for task in wanted:
            self.tasks[task.id] = replace(task, desired_state=TaskState.SHUTDOWN)
            self._runners[task.id].update(self.tasks[task.id])
        self._save_soon()

    async def drop_all(self, timeout_s: float) -> None:
        """Stop and remove every container, as the node leaves the cluster; `run` must be running.

        Args:
            timeout_s: containers that have not stopped by then are killed.
        """
        self._is_dropping = True
        self._networks.shorten_drains()
        for task_id in list(self._runners):
            self._dismiss(task_id)
        self.tasks = {}
        self.managers = ()
        self._files.forget()
        self._save_soon()
        leaving = tuple(self._leaving.values())
        try:
            async with asyncio.timeout(timeout_s):
                for runner in leaving:
                    await runner.ended.wait()
        except TimeoutError:
            log.warning("killing containers that have not stopped", seconds=timeout_s)
        if leaving:
            await self._sweep_all()
        with log.warning_on(ClusterError, event="cannot remove the networks"):
            await self._networks.leave()

    async def _sweep_all(self) -> None:
        """Remove containers that the engine was still creating when their tasks were dropped."""
        for pause_s in (0, RETRY_PAUSE_S):
            await asyncio.sleep(pause_s)
            with log.warning_on(ClusterError, event="cannot remove all containers"):
                await self._executor.sweep(lambda _: False)

    def _start(self, task: Task, status: TaskStatus | None) -> None:
        assert self._group is not None
        runner = TaskRunner(
            task,
            self._executor,
            self._on_status,
            self._clock,
            status=status,
            wait_drained=self._networks.wait_drained,
            check_start=self._check_start,
            report_writes=self.report_writes,
        )
        self._runners[task.id] = runner
        formers = []
        if status is None:
            formers = [former for former in self._leaving.values() if _must_follow(task, former)]
        else:  # its wait was over before the restart
            self.reporter.report(task.id, runner.status)
        self._group.create_task(self._drive(runner, formers), name=f"task {task.id}")

    def _check_start(self, task: Task) -> None:
        """Raise `Unavailable` while another task of this node writes to this one's storage."""
        for other in (*self._runners.values(), *self._leaving.values()):
            if storage := _storage_to_wait_for(task, other):
                raise Unavailable(f"waiting: {other.task.name} still writes to {storage}")

    async def _drive(self, runner: TaskRunner, formers: Sequence[TaskRunner]) -> None:
        """Run a task to its end, after the `formers` that it has to wait for have ended."""
        for former in formers:
            await former.ended.wait()
        await runner.run()
        task_id = runner.task.id
        self._networks.forget(task_id)
        if self._leaving.get(task_id) is runner:
            del self._leaving[task_id]
            self._save_soon()

    def _dismiss(self, task_id: TaskId) -> None:
        runner = self._runners.pop(task_id)
        self.reporter.forget(task_id)
        if runner.ended.is_set():  # it failed, so its container is left to the sweep
            self._sweep_due.set()
            return
        self._leaving[task_id] = runner
        runner.dismiss()

    def _on_status(self, task_id: TaskId, status: TaskStatus) -> None:
        if task_id in self._runners:
            self.reporter.report(task_id, status)
            self._save_soon()

    def _save_soon(self) -> None:
        self._local_state.changed(self._current_state)

    def _current_state(self) -> SavedState:
        return SavedState(
            tasks=tuple(self.tasks.values()),
            statuses=tuple(
                TaskStatusUpdate(task_id=task_id, status=status)
                for task_id, status in self.reporter.newest.items()
            ),
            managers=tuple(self.managers),
            leaving=tuple(
                replace(runner.task, status=runner.status)
                for task_id, runner in self._leaving.items()
                if task_id not in self.tasks and not self._is_dropping
            ),
        )

    async def _sweep_when_due(self) -> None:
        """Remove containers of tasks that were removed while this process did not run."""
        while True:
            await self._sweep_due.wait()
            self._sweep_due.clear()
            try:
                await self._executor.sweep(self._is_known)
            except ClusterError as error:
                log.warning("cannot remove leftover containers, retrying", error=str(error))
                self._sweep_due.set()
                await asyncio.sleep(RETRY_PAUSE_S)

    def _is_known(self, task_id: TaskId) -> bool:
        return task_id in self._runners or task_id in self._leaving


def _storage_to_wait_for(task: Task, other: TaskRunner) -> Storage | str | None:
    """Return the storage because of which a task must wait for another one, None for none."""
    if other.is_ending:
        storage = common_storage(task, other.task)
        if storage:
            return storage
    return contested(task, other.task) if _is_ahead(other, task) else None


def _is_ahead(other: TaskRunner, task: Task) -> bool:
    """Whether another task has a container that runs, or starts one and is the older of the two."""
    if other.is_at_work or other.is_ending:
        return True
    is_starting = other.task.is_wanted and other.status.state is TaskState.STARTING
    is_older = (other.task.meta.created_at, other.task.id) < (task.meta.created_at, task.id)
    return is_starting and is_older


def _must_follow(task: Task, leaving: TaskRunner) -> bool:
    """Whether `task` must wait for a leaving task: the same task, or a writer of its storage."""
    if leaving.task.id == task.id:
        return True
    return not leaving.status.state.is_terminal and bool(common_storage(task, leaving.task))
