"""Defines what the agent needs of an executor, which runs tasks as containers on this node.

`cluster.executor` implements these ports; `cluster.daemon` connects the two. Of the errors, the
agent retries `Unavailable` after a pause (the engine is restarting or busy); any other
`ClusterError` ends the task.
"""

from collections.abc import AsyncGenerator, Callable
from typing import Protocol

from cluster.model.ids import TaskId
from cluster.model.messages.logs import LogLine, LogOptions
from cluster.model.tasks.hooks import HookResult
from cluster.model.tasks.observed_container import ObservedContainer, PortState
from cluster.model.tasks.task import Checks, FailedCheck, Task, UnsafeDatabase
from stack.engine_api.extensions import Hook


class TaskController(Protocol):
    """Controls the container of one task; every method may be repeated and does what is missing."""

    @property
    def container(self) -> ObservedContainer | None:
        """The container as last observed, None if there is none."""

    @property
    def warnings(self) -> list[str]:
        """What a user should know about how the container was started, each in one line."""

    @property
    def incomplete_data(self) -> dict[str, str]:
        """What `TaskStatus.incomplete_data` is to say."""

    @property
    def runs_init_scripts(self) -> bool:
        """Whether a database without a health check is still setting its storage up."""

    def update(self, task: Task) -> None:
        """Take a newer assignment, whose labels may say more about the task's service."""

    async def examine(self) -> None:
        """Find the container if it was created before this process started.

        Waits until the engine can be reached.
        """

    async def prepare(self) -> None:
        """Create the container, after pulling its image if the pull policy demands it.

        Raises:
            PermissionDenied: this node forbids a setting of the task.
            Unavailable: retry.
            ClusterError: the task cannot be prepared here; the message says why.
        """

    async def run_step(self, number: int) -> HookResult:
        """Run the container of a `pre_start` step to its end, unless it has ended already.

        It has the address of the task, whose own container starts later.

        Raises:
            Unavailable: retry.
            ClusterError: it cannot be created or started; the message says why.
        """

    async def stop_steps(self) -> None:
        """Stop the steps that run.

        Raises:
            Unavailable: one may still run; retry.
        """

    async def start(self) -> None:
        """Start the created container.

        Raises:
            Unavailable: retry.
            ClusterError: the engine cannot start it; the message says why.
        """

    async def run_hook(self, hook: Hook) -> HookResult:
        """Run a command in the container; `container` is current afterwards.

        Raises:
            Unavailable: retry.
            ClusterError: it cannot be run; the message says why.
        """

    async def restore(self, on_begin: Callable[[], None]) -> HookResult:
        """Fill the volumes that were recovered from dumps, once the container is healthy.

        `on_begin` is called if there are any. Raises as `run_hook` does.
        """

    async def is_lost(self) -> bool:
        """Whether the container has ended with its engine or its host, whatever its exit code."""

    async def check_output(self) -> str:
        """Return the last lines of the health check that failed last, "" if there are none."""

    async def check_failure(self) -> FailedCheck:
        """Return how the health check fails and for how long it has, as far as that is known."""

    async def port_states(self, checks: Checks) -> list[PortState]:
        """Return whether the domains' ports accept connections, as far as that can be known."""

    async def passes_early(self) -> bool:
        """Repeat the health check until it passes. False means: wait for the engine's checks."""

    async def follow_first_start(self, on_change: Callable[[], None]) -> None:
        """Record when the container has set its storage up.

        It calls back when `warnings` or `runs_init_scripts` may have changed.
        """

    async def is_initialising(self) -> bool:
        """Whether only the temporary server of a database has passed the health check."""

    async def look_at_ports(self) -> None:
        """Add to `warnings` the published ports on which the container listens elsewhere."""

    async def unsafe_databases(self) -> tuple[UnsafeDatabase, ...] | None:
        """Return the mounted SQLite files whose logs are not kept; None if there will be none.

        Raises:
            ClusterError: the container cannot be inspected.
        """

    async def rescue_databases(self) -> None:
        """Move what the ended container has of mounted SQLite files to their volumes.

        Raises:
            Unavailable: retry.
        """

    async def take_back(self) -> None:
        """Undo what was put into volumes for a task that never came to run, or ran only once."""

    async def shutdown(self) -> None:
        """Stop the container: send its stop signal, and kill it after the task's grace period.

        Raises:
            Unavailable: it may still run; retry.
        """

    async def remove(self) -> None:
        """Remove the containers of the task and its steps, with the volumes that are only theirs.

        Raises:
            Unavailable: it may still exist; retry.
        """

    def close(self) -> None:
        """Forget the task; no other method is called afterwards."""


class Executor(Protocol):
    """Turns tasks into containers on this node."""

    async def wait_synced(self) -> None:
        """Wait until the controllers know their containers, also after an outage of the engine."""

    def controller(self, task: Task, on_change: Callable[[], None]) -> TaskController:
        """Return a new controller for a task. A task may have only one at a time.

        Args:
            task: as assigned; what the container is made from never changes.
            on_change: called, in the event loop, whenever `container` may have changed.
        """

    def log(
        self, task: Task, options: LogOptions, is_wanted: Callable[[], bool]
    ) -> AsyncGenerator[list[LogLine]]:
        """Iterate over the log of a task's container, as many lines at a time as have arrived.

        Until the container has started, the log is that of the newest `pre_start` step. A followed
        log begins with the logs of all steps, and ends early if `is_wanted` turns False meanwhile.

        Raises:
            NotFound: from the iterator: the task has no container.
            ClusterError: from the iterator: the log cannot be read; the message says why.
        """

    async def sweep(self, keep: Callable[[TaskId], bool]) -> None:
        """Remove this cluster's containers and files unless `keep` returns True for their task.

        Raises:
            ClusterError: some may be left; retry.
        """
