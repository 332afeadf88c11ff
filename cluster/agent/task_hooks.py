"""Runs the hooks of one task, in their order; `task_runner` decides when.

A hook that has succeeded is not run again: the task's status counts the successes. If this process
ends while a `pre_start` step runs, the next process waits for the same container.  A `post_start`
or `pre_stop` hook is run again then, as its end was not observed.
"""

import asyncio
from collections.abc import Awaitable, Callable

from cluster.agent.executor import TaskController
from cluster.errors import ClusterError, Unavailable
from cluster.locality.policies import policies_of
from cluster.model.tasks.hooks import (
    PRE_STOP_TIMEOUT_NS,
    HookResult,
    extensions_of,
    hook_name,
    step_name,
)
from cluster.model.tasks.task import NO_ERROR, Task, TaskError
from cluster.model.units import SECOND_NS
from cluster.runtime.log import log

_RESTORE = "the restore of the dump"

OnProgress = Callable[[int, TaskError], None]
"""Called with the number of hooks that have succeeded, and with what runs now."""


class HookFailed(ClusterError):
    """A hook has failed; the message names it."""

    task_reason = "hook-failed"


def has_post_start(task: Task, done: int) -> bool:
    """Whether `post_start` hooks are left when `done` hooks have succeeded.

    The restore of a dump precedes the hooks. If the task has none, the restore counts as a hook.
    """
    number = len(extensions_of(task.spec).post_start) or int(_may_restore(task))
    return number > 0 and done < len(task.steps) + number


class TaskHooks:
    """The hooks of one task."""

    def __init__(self, controller: TaskController) -> None:
        """Run them with the task's controller."""
        self._controller = controller
        self._stopped = 0  # number of `pre_stop` hooks that have ended

    async def run_steps(self, task: Task, done: int, report: OnProgress) -> None:
        """Run the `pre_start` steps of a task, the first `done` of which have succeeded.

        Raises:
            HookFailed: one has failed.
            Unavailable: retry.
        """
        for position, number in enumerate(task.steps[done:], done):
            name = step_name(task.spec, number)
            report(position, _running(name))
            await _run(name, self._controller.run_step(number))
            report(position + 1, NO_ERROR)

    async def restore_dumps(self, task: Task, done: int, report: OnProgress) -> None:
        """Fill the task's volumes from the dumps that wait for it; this precedes `run_post_start`.

        Raises:
            HookFailed: that has failed.
            Unavailable: retry.
        """
        if not _may_restore(task):
            return
        restore = self._controller.restore(lambda: report(done, _running(_RESTORE)))
        await _run(_RESTORE, restore)
        report(done if extensions_of(task.spec).post_start else len(task.steps) + 1, NO_ERROR)

    async def run_post_start(self, task: Task, done: int, report: OnProgress) -> None:
        """Run the `post_start` hooks that are left; return early if the container ends.

        Raises:
            HookFailed: one has failed.
            Unavailable: retry.
        """
        hooks = extensions_of(task.spec).post_start
        for position, hook in enumerate(hooks):
            if len(task.steps) + position < done:
                continue
            name = hook_name("post_start", position, hook.command, len(hooks))
            report(len(task.steps) + position, _running(name))
            try:
                await _run(name, self._controller.run_hook(hook))
            except HookFailed:
                if self._runs():
                    raise
            if not self._runs():
                return
            report(len(task.steps) + position + 1, NO_ERROR)

    async def run_pre_stop(self, task: Task) -> None:
        """Run the `pre_stop` hooks. A failure or a timeout does not prevent the stop.

        Raises:
            Unavailable: retry.
        """
        hooks = extensions_of(task.spec).pre_stop
        try:
            async with asyncio.timeout(PRE_STOP_TIMEOUT_NS / SECOND_NS):
                for position, hook in enumerate(hooks):
                    if position < self._stopped or not self._runs():
                        continue
                    name = hook_name("pre_stop", position, hook.command, len(hooks))
                    try:
                        _check(name, await self._controller.run_hook(hook))
                    except Unavailable:
                        raise
                    except ClusterError as error:
                        log.warning("pre_stop hook failed", task=task.id, error=str(error))
                    self._stopped = position + 1
        except TimeoutError:
            log.warning("stopping a container before its pre_stop hooks have ended", task=task.id)
            self._stopped = len(hooks)

    def _runs(self) -> bool:
        container = self._controller.container
        return container is not None and container.phase == "running"


def _may_restore(task: Task) -> bool:
    return any(policy.restore for _, policy in policies_of(task))


def _running(name: str) -> TaskError:
    return TaskError("hook-running", f"{name} is running")


async def _run(name: str, hook: Awaitable[HookResult]) -> None:
    try:
        result = await hook
    except Unavailable:
        raise
    except ClusterError as error:
        raise HookFailed(f"{name}: {error}").because(error.task_reason or "not-started") from error
    _check(name, result)


def _check(name: str, result: HookResult) -> None:
    code, lines = result
    if code:
        raise HookFailed(f"{name} exited with {code}" + (f": {lines}" if lines else ""))
