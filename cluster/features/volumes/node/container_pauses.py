"""Keeps containers from writing to volumes while a snapshot is taken.

For each pause a separate process, the *guard* (`cluster.engine.freeze_guard`), freezes the control
groups of the containers that can write. A snapshot counts only if the guard has seen them frozen to
the end, and no other writer has started. The engine is asked before and after a pause, never during
it: Docker 20.10 does not inspect a container whose health check is frozen halfway.
"""

import asyncio
import contextlib
import signal
import sys
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Final

from cluster.engine import freeze_guard
from cluster.engine.engine import Engine
from cluster.engine.freezes import POLL_S, engine_time_s, freezes
from cluster.errors import RUN_AGAIN, FailedPrecondition, PauseTimeout
from cluster.executor.early_checks import next_check_s
from cluster.executor.observed_container import engine_health, failures_left
from cluster.features.volumes.node.child_process import ChildProcess
from cluster.features.volumes.node.volume_users import (
    inspect_all,
    mounters_of,
    users_of,
    writers_of,
)
from cluster.model.networks.network_view import SHORT_ID
from cluster.model.spec_struct import Json
from cluster.model.volumes.volume import MAX_PAUSE_HINT
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside

Work = Callable[[], Awaitable[None]]

UNUSED_TRIES: Final = 50
UNUSED_PAUSE_S: Final = 0.1
"""How often and with which pause to look whether containers with a volume have ended."""

CHECK_GAP_S: Final = 3.0
"""Most pauses are shorter, so a health check that is due within this time goes first."""

_CHECK_POLL_S: Final = 0.1
_MAX_CHECK_WAIT_S: Final = 2 * CHECK_GAP_S
_LIVE: Final = ("running", "paused", "restarting")
_NEVER: Final = "0001-01-01T00:00:00Z"
_GUARD: Final = (sys.executable, "-I", "-S", freeze_guard.__file__)


class ContainerPauses:
    """The pauses of one node."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    async def check_unused(self, volumes: Collection[str]) -> None:
        """Check that no container reads or writes the volumes.

        Raises:
            FailedPrecondition: such a container runs.
        """
        for volume in volumes:
            await self._wait_until_unused(volume, users_of)

    async def check_unmounted(self, volume: str) -> None:
        """Check as `check_unused` does, but allow bind mounts of the volume's directory."""
        await self._wait_until_unused(volume, mounters_of)

    async def run_paused(self, volumes: Collection[str], limit_s: float, work: Work) -> float:
        """Run `work` while no container writes to the volumes; return the seconds of the pause.

        Raises:
            PauseTimeout: it has not ended within `limit_s`.
            FailedPrecondition: something could write, or a container was told to stop.
            ClusterError: from `work` or the engine.
        """
        ids = await writers_of(self._engine, volumes)
        while any(map(freezes.is_reserved, ids)):
            await asyncio.sleep(UNUSED_PAUSE_S)
            ids = await writers_of(self._engine, volumes)
        with freezes.reserving(ids):
            began_s = engine_time_s()
            writers = await inspect_all(self._engine, ids)
            for container_id, inspected in writers.items():
                await self._let_commands_start(inspected)
                await self._let_check_pass(container_id, inspected)
            try:
                async with asyncio.timeout(limit_s):
                    pause_s = await _run_frozen(writers, limit_s, work)
            except TimeoutError:
                raise PauseTimeout(
                    f"the pause has reached its limit of {limit_s:g} s,"
                    " and the containers continue",
                    MAX_PAUSE_HINT,
                ) from None
            if started := await self._started_writers(volumes, writers, began_s):
                text = f"container {started[0]} was not paused all the time"
                raise FailedPrecondition(text, RUN_AGAIN)
        log.info("containers paused", volumes=",".join(volumes), seconds=round(pause_s, 3))
        return pause_s

    async def _wait_until_unused(
        self, volume: str, find: Callable[[Engine, Collection[str]], Awaitable[dict[str, str]]]
    ) -> None:
        """Wait briefly until the containers that `find` returns have ended, or else raise."""
        for tries_left in range(UNUSED_TRIES, -1, -1):  # the states lag behind the events
            names = await find(self._engine, [volume])
            users = await inspect_all(self._engine, names)
            live = [names[key] for key, user in users.items() if user["State"]["Status"] in _LIVE]
            if not live:
                return
            if not tries_left:
                raise FailedPrecondition(f"container {live[0]} uses volume {volume}: stop it first")
            await asyncio.sleep(UNUSED_PAUSE_S)

    async def _let_commands_start(self, inspected: Json) -> None:
        """Wait for the commands that were admitted before the container was reserved."""
        for exec_id in inspected.get("ExecIDs") or ():
            while freezes.may_be_starting(exec_id):
                if await self._engine.exec_pid(exec_id):
                    break
                await asyncio.sleep(POLL_S)

    async def _let_check_pass(self, container_id: str, inspected: Json) -> None:
        """Wait for a health check that is due, if one failure makes the container unhealthy.

        Our own monitor would excuse that failure, but a proxy such as Traefik would not.
        """
        is_healthy = inspected["State"]["Pid"] and engine_health(inspected) == "healthy"
        if not is_healthy or failures_left(inspected) > 1:
            return
        version = (await self._engine.running()).newest
        if next_check_s(inspected, version) > engine_time_s() + CHECK_GAP_S:
            return
        before = inspected["State"]["Health"]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_MAX_CHECK_WAIT_S):
                while inspected["State"]["Health"] == before:
                    await asyncio.sleep(_CHECK_POLL_S)
                    inspected = await self._engine.inspect(container_id)

    async def _started_writers(
        self, volumes: Collection[str], before: Mapping[str, Json], since_s: float
    ) -> list[str]:
        """Return the names of the writers that have started since they were as in `before`."""
        names = await writers_of(self._engine, volumes)
        now = await inspect_all(self._engine, names)
        started = [names[key] for key in now if _start_of(now[key]) != _start_of(before.get(key))]
        events = await self._engine.past_events(since_s)
        removed = _writers_started_in(events, volumes).difference(now)
        return started + [container_id[:SHORT_ID] for container_id in removed]


async def _run_frozen(writers: Mapping[str, Json], limit_s: float, work: Work) -> float:
    """Run `work` while a guard holds the writers that run; return the seconds of the freeze."""
    targets = {
        container_id: f"{container_id}:{inspected['State']['Pid']}:{_stop_signal(inspected)}"
        for container_id, inspected in writers.items()
        if inspected["State"]["Pid"]
    }
    if not targets:
        await work()
        return 0.0
    is_frozen = asyncio.Event()

    async def work_when_frozen() -> None:
        await is_frozen.wait()
        await work()
        guard.end_input()

    with freezes.recording(targets) as record:
        async with ChildProcess((*_GUARD, record, str(limit_s), *targets.values())) as guard:
            return await run_beside(_follow(guard, is_frozen), work_when_frozen())


async def _follow(guard: ChildProcess, is_frozen: asyncio.Event) -> float:
    """Read a guard's output to its end; return the seconds if the freeze has held, else raise."""
    frozen = f"{freeze_guard.FROZEN}\n"
    output = ""
    while chunk := await guard.read():
        output += chunk.decode(errors="replace")
        if output == frozen:
            is_frozen.set()
    result = output.removeprefix(frozen).strip()
    if result.startswith(freeze_guard.HELD):
        return float(result.removeprefix(freeze_guard.HELD))
    if result == freeze_guard.TOO_LONG:
        raise TimeoutError
    raise FailedPrecondition(f"the pause failed: {result or 'its guard was killed'}", RUN_AGAIN)


def _stop_signal(inspected: Json) -> int:
    """Return the number of a container's stop signal, given as 3, QUIT, SIGQUIT or SIGRTMIN+3."""
    text = str(inspected["Config"].get("StopSignal") or "").upper().removeprefix("SIG")
    if text.isdigit():
        return int(text)
    name, _, offset = text.replace("-", "+-").partition("+")
    return signal.Signals.__members__.get(f"SIG{name}", signal.SIGTERM) + int(offset or 0)


def _start_of(inspected: Json | None) -> str:
    return _NEVER if inspected is None else str(inspected["State"]["StartedAt"])


def _writers_started_in(events: Collection[Json], volumes: Collection[str]) -> set[str]:
    """Return the containers that were started with a writable volume, as by ``docker run --rm``."""
    started = {event["Actor"]["ID"] for event in events if event["Action"] == "start"}
    mounted = (event["Actor"] for event in events if event["Action"] == "mount")
    mounts = (volume["Attributes"] for volume in mounted if volume["ID"] in volumes)
    return started & {mount["container"] for mount in mounts if mount["read/write"] == "true"}
