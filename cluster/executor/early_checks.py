"""Runs the health check of a starting container between the engine's own checks.

The engine waits a whole interval before its first check. It knows nothing of these, so their
failures count for nothing. `container` calls this, and `initialisation` says when it is too early.
"""

import asyncio
import contextlib
import os
import signal
import time
from datetime import datetime
from pathlib import Path
from typing import Final

from cluster.clock import SystemClock
from cluster.engine.api_version import ApiVersion
from cluster.engine.engine import Engine
from cluster.errors import ClusterError
from cluster.executor.hooks import exec_payload
from cluster.executor.initialisation import has_empty_storage, may_be_initialising
from cluster.model.spec_struct import Json
from cluster.model.units import SECOND_NS
from cluster.task_group import run_beside, wait_at_most
from stack.engine_api.extensions import Hook

_FIRST_PAUSE_S: Final = 0.2
_GAP_S: Final = 1.0  # between the end of a check and the engine's next one; also the least for one
_DEFAULTS_S: Final = {"Interval": 30, "Timeout": 30, "StartPeriod": 0, "StartInterval": 5}


async def passes_early(engine: Engine, container: str, fixed_pause_s: float) -> bool:
    """Repeat the check until it passes; return False once the engine's checks are as frequent.

    Raises:
        ClusterError: the container has ended or is paused, or the engine cannot be reached.
    """
    inspected = await engine.inspect(container)
    check = inspected["Config"]["Healthcheck"]
    is_by_engine = check.get("StartInterval") and check.get("StartPeriod")
    if is_by_engine or await asyncio.to_thread(has_empty_storage, inspected):
        return False
    version = (await engine.running()).newest
    began_s = time.monotonic()
    took_s = 0.0
    pause_s = fixed_pause_s or _FIRST_PAUSE_S
    while pause_s + 2 * _GAP_S < _seconds(check, "Interval"):
        await asyncio.sleep(pause_s)
        inspected = await engine.inspect(container)
        is_too_early = await asyncio.to_thread(may_be_initialising, inspected)
        room_s = next_check_s(inspected, version) - SystemClock().now() / SECOND_NS - _GAP_S
        if room_s > took_s + _GAP_S and not is_too_early:
            tried_s = time.monotonic()
            if await _passes(engine, inspected, min(room_s, _seconds(check, "Timeout"))):
                return True
            took_s = time.monotonic() - tried_s
        pause_s = fixed_pause_s or _FIRST_PAUSE_S + (time.monotonic() - began_s) / 5
    return False


def next_check_s(inspected: Json, version: ApiVersion) -> float:
    """Return the earliest Unix time of the engine's next check; it is past while that runs."""
    state = inspected["State"]
    check = inspected["Config"]["Healthcheck"]
    last = (state["Health"]["Log"] or [{}])[-1].get("End", started := state["StartedAt"])
    started_s, last_s = (datetime.fromisoformat(one).timestamp() for one in (started, last))
    pause_s = _seconds(check, "Interval")
    period_left_s = started_s + _seconds(check, "StartPeriod") - last_s
    if period_left_s > 0 and version >= ApiVersion(1, 44):
        pause_s = min(pause_s, period_left_s, _seconds(check, "StartInterval"))
    return last_s + pause_s


def check_command(inspected: Json) -> Hook:
    """Return the health check of a container as the command that the engine runs."""
    kind, *words = inspected["Config"]["Healthcheck"]["Test"]
    shell = inspected["Config"].get("Shell") or ("/bin/sh", "-c")
    return Hook(command=(*(shell if kind == "CMD-SHELL" else ()), *words))


def _seconds(check: Json, name: str) -> float:
    return float(check.get(name, 0) / SECOND_NS or _DEFAULTS_S[name])


async def _passes(engine: Engine, inspected: Json, limit_s: float) -> bool:
    """Run the check once, to its end; it is killed after `limit_s`, or when this is cancelled."""
    container = inspected["Id"]
    created = list[str]()

    async def kill() -> None:  # the engine has no request for that
        with contextlib.suppress(ClusterError, OSError):
            pid = await engine.exec_pid(created[0]) if created else 0
            if container in await asyncio.to_thread(Path(f"/proc/{pid}/cgroup").read_text):
                os.killpg(pid, signal.SIGKILL)

    async def limit() -> None:
        await asyncio.sleep(limit_s)
        while True:  # a busy engine may not have started it yet
            await kill()
            await asyncio.sleep(_GAP_S / 2)

    payload = exec_payload(check_command(inspected))
    try:
        running = engine.execute(container, payload, on_created=created.append)
        return (await run_beside(running, limit()))[0] == 0
    except asyncio.CancelledError:
        await wait_at_most(_GAP_S, kill())
        raise
