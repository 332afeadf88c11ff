"""Fences volumes with `failover_after`: their containers run only while the node holds a lease.

A *lease* is the leader's permission to run them. It lasts for `failover_after` from the moment at
which this node has *asked* for it, so it ends before the leader thinks that it does
(`rules.failover`). No such container starts without a lease. Each has a `fence_guard`, a process
that kills it when the lease ends, even if ``stackd`` has died. A guard that dies is replaced.
Leases are files in memory, so they outlast ``stackd``, and a reboot ends them together with the
containers.

Where no failover could follow, killing a container would only do harm. The node then reports that
it is `UNFENCED`, and the leader fails none of its volumes over. Its leases become *endless* only
after the leader has confirmed that, and it takes the report back only after the last of them is
limited again.
"""

import asyncio
import contextlib
import fcntl
import math
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from cluster.errors import ClusterError, Unavailable
from cluster.features.backups.node import fence_guard
from cluster.features.backups.rules.lease_limits import limits_of
from cluster.locality.policies import policies_of
from cluster.model.ids import TaskId
from cluster.model.tasks.observed_container import ObservedContainer
from cluster.model.tasks.task import Task
from cluster.model.volumes.volume_recovery import LEASE_VOLUMES, Lease
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside
from stack.engine_api.backup_policy import defaults_in

LOOK_S: Final = 1.0
RENEW_S: Final = 2.0
ASK_TIMEOUT_S: Final = 4.0
GUARD_START_S: Final = 60.0

_GUARD: Final = (sys.executable, "-I", "-S", str(Path(__file__).with_name("fence_guard.py")))
_OWN_UNIT: Final = ("systemd-run", "--scope", "--quiet", "--collect", "-pTimeoutStopSec=infinity")
"""A guard needs a unit of its own, as systemd stops and freezes a unit's processes together.

During a shutdown the guard ends with its container, however long that takes to stop.
"""

AskLease = Callable[[Lease], Awaitable[Lease]]


class _Fenced(NamedTuple):
    container_id: str
    volumes: frozenset[str]
    limit_s: int


class VolumeFences:
    """The leases of one node."""

    def __init__(
        self,
        directory: Path,
        ask: AskLease,
        has_outage: Callable[[], bool] = lambda: False,
        report_unfenced: Callable[[bool], None] = lambda _: None,
    ) -> None:
        """Keep them in `directory`, which a reboot empties.

        Args:
            directory: has a file for each lease.
            ask: calls the leader.
            has_outage: whether the engine does not respond.
            report_unfenced: sets whether the node reports `UNFENCED`, beginning with this call.
        """
        self._directory = directory
        self._ask = ask
        self._fenced: dict[TaskId, _Fenced] = {}
        self._has_any = asyncio.Event()
        self._has_outage = has_outage
        self._report_unfenced = report_unfenced
        self._is_unfenced = self._has_endless_lease()  # of an earlier stackd
        report_unfenced(self._is_unfenced)

    async def run(self) -> None:
        """Renew the leases and keep their guards running, until cancelled."""
        await run_beside(self._repeat(RENEW_S, self._renew), self._repeat(LOOK_S, self._guard_all))

    async def arm(self, task: Task, container_id: str) -> None:
        """Get a lease and a guard for a container that is to start, if its task needs them.

        Raises:
            Unavailable: it must not start yet.
        """
        if not (limits := limits_of(task)):
            return
        asked_s = _since_boot_s()
        volumes = frozenset(limits)
        try:
            if refused := volumes - (await self._ask(Lease(volumes=volumes))).volumes:
                raise Unavailable(f"volume {min(refused)} is not on this node any more")
            self._write_lease(task.id, self._add(task, container_id), asked_s)
            await asyncio.to_thread(self._guard, task.id)
        except (ClusterError, OSError, subprocess.SubprocessError) as error:
            raise Unavailable(f"waiting for a lease, as failover_after is set: {error}") from error

    def follow(self, task: Task, container: ObservedContainer | None) -> None:
        """Track a container's state: renew its lease while it runs, and end the lease with it.

        A running container that has no lease gets one. That is so for the first container of a slot
        that has only anonymous volumes: no task names them before the node has reported their data.
        """
        if container is None or not _limit_s(task) or not (container.has_volume or limits_of(task)):
            return
        if container.phase in {"ended", "removed"}:
            self.end(task.id)
        elif container.phase == "running" and not self._covers(task):
            fenced = self._add(task, container.container_id)
            if not (self._directory / task.id).exists():
                with contextlib.suppress(OSError):  # the next renewal writes it
                    self._write_lease(task.id, fenced, _since_boot_s())

    def why_ended(self, task: Task) -> str:
        """Return the reason if the guard has killed a task's container, else ""."""
        if not (self._directory / f"{task.id}~killed").exists():
            return ""
        limit_s = _limit_s(task)
        return f"its node has stopped it after {limit_s}s without a manager (failover_after)"

    def end(self, task_id: TaskId) -> None:
        """End the lease, and so the guard, of a container that has ended."""
        self._fenced.pop(task_id, None)
        (self._directory / task_id).unlink(missing_ok=True)

    def forget(self, is_gone: Callable[[TaskId], bool]) -> None:
        """Remove all that is left of tasks without containers."""
        for path in self._directory.glob("*"):
            task_id = TaskId(path.name.partition("~")[0])
            if is_gone(task_id):
                self.end(task_id)
                path.unlink(missing_ok=True)

    def _covers(self, task: Task) -> bool:
        """Whether a task has a lease, and it is for all the volumes that it names by now."""
        fenced = self._fenced.get(task.id)
        return fenced is not None and fenced.volumes.issuperset(limits_of(task))

    def _add(self, task: Task, container_id: str) -> _Fenced:
        self._fenced[task.id] = _Fenced(container_id, frozenset(limits_of(task)), _limit_s(task))
        self._has_any.set()
        return self._fenced[task.id]

    async def _repeat(self, pause_s: float, work: Callable[[], Awaitable[None]]) -> None:
        """Repeat `work` with pauses, and rest while no container has a lease."""
        while await self._has_any.wait():
            with contextlib.suppress(ClusterError, OSError):  # the session logs a lost leader
                await work()
            await asyncio.sleep(pause_s)
            if not self._fenced:
                self._has_any.clear()

    async def _renew(self) -> None:
        asked_s = _since_boot_s()
        in_outage = self._has_outage()
        wanted = list(self._fenced.values())
        if in_outage:  # the engine cannot say which containers have ended
            wanted = await asyncio.to_thread(_running, wanted)
        if not wanted:
            return
        try:
            responses = [await self._ask(one) for one in _requests(wanted, in_outage=in_outage)]
        except ClusterError:
            if self._is_unfenced or any(fenced.volumes for fenced in wanted):
                raise
            responses = [Lease()]  # no container has data yet, so nothing can fail over
        granted = {name for response in responses for name in response.volumes}
        is_endless = self._is_unfenced and all(response.is_endless for response in responses)
        for task_id, fenced in self._fenced.items():
            if fenced.volumes <= granted:
                self._write_lease(task_id, fenced, math.inf if is_endless else asked_s)
        is_needless = all(response.is_needless for response in responses)
        self._is_unfenced = is_needless or (self._is_unfenced and self._has_endless_lease())
        self._report_unfenced(self._is_unfenced)

    def _has_endless_lease(self) -> bool:
        leases = (path for path in self._directory.glob("*") if "~" not in path.name)
        return any(path.read_text().endswith(f" {math.inf}") for path in leases)

    async def _guard_all(self) -> None:
        for task_id in tuple(self._fenced):
            failures = OSError, subprocess.SubprocessError
            with log.warning_on(*failures, event="cannot start the guard of a lease", task=task_id):
                await asyncio.to_thread(self._guard, task_id)

    def _write_lease(self, task_id: TaskId, fenced: _Fenced, asked_s: float) -> None:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        new = self._directory / f"{task_id}~new"
        new.write_text(f"{fenced.container_id} {asked_s + fenced.limit_s}")
        new.replace(self._directory / task_id)

    def _guard(self, task_id: TaskId) -> None:
        """Start a guard for a task, unless its lock file shows that one runs."""
        path = self._directory / f"{task_id}~lock"
        with path.open("w") as lock, contextlib.suppress(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            is_unit = "INVOCATION_ID" in os.environ and os.getppid() == 1
            launcher = _OWN_UNIT if is_unit else ()
            subprocess.run(
                (*launcher, *_GUARD, str(self._directory / task_id)),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=(lock.fileno(),),
                start_new_session=True,
                timeout=GUARD_START_S,
                check=True,
            )


def _running(fenced: Sequence[_Fenced]) -> list[_Fenced]:
    return [one for one in fenced if fence_guard.processes_of(one.container_id)]


def _requests(fenced: Sequence[_Fenced], *, in_outage: bool) -> Iterator[Lease]:
    """Yield at least one request, as its response also says whether leases are needless."""
    volumes = sorted({name for one in fenced for name in one.volumes})
    for first in range(0, max(1, len(volumes)), LEASE_VOLUMES):
        yield Lease(volumes=frozenset(volumes[first : first + LEASE_VOLUMES]), in_outage=in_outage)


def _limit_s(task: Task) -> int:
    """Return for how long a task with volumes may run without a manager; 0 for ever."""
    if any(policy.is_wanted for _, policy in policies_of(task)):
        return min(limits_of(task).values(), default=0)
    return defaults_in(task.service_labels).failover_after_s


def _since_boot_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)
