"""Runs the health check of a starting container between the engine's own checks.

The engine waits a whole interval before its first check. It does not know of these early checks, so
their failures do not make the container unhealthy. `container` calls this module, and
`initialisation` detects when a check would pass too early.
"""

import asyncio
import contextlib
import os
import signal
import time
from datetime import datetime
from pathlib import Path
from typing import Final

from cluster.engine.api_version import ApiVersion
from cluster.engine.engine import Engine
from cluster.errors import ClusterError
from cluster.executor.hooks import exec_payload
from cluster.executor.initialisation import has_empty_storage, may_be_initialising
from cluster.executor.payloads.create_payload import HAS_START_INTERVAL
from cluster.model.spec_struct import Json
from cluster.model.units import SECOND_NS
from cluster.runtime.clock import SystemClock
from cluster.runtime.task_group import run_beside, wait_at_most
from stack.engine_api.extensions import Hook

_FIRST_PAUSE_S: Final = 0.2
_PAUSE_DIVISOR: Final = 5
"""A pause grows by a fifth of the time waited so far, so a slow start is checked less often."""

_GAP_S: Final = 1.0
"""The gap between an early check and the engine's next one, and the margin on its duration."""

_KILL_PAUSE_S: Final = _GAP_S / 2  # between the attempts to kill a check that is over its time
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
        if not fixed_pause_s:
            pause_s = _FIRST_PAUSE_S + (time.monotonic() - began_s) / _PAUSE_DIVISOR
    return False


def next_check_s(inspected: Json, version: ApiVersion) -> float:
    """Return the earliest Unix time of the engine's next check, a past time while it runs."""
    state = inspected["State"]
    check = inspected["Config"]["Healthcheck"]
    started = state["StartedAt"]
    results = state["Health"]["Log"]
    last_end = results[-1].get("End", started) if results else started
    started_s = datetime.fromisoformat(started).timestamp()
    last_s = datetime.fromisoformat(last_end).timestamp()
    pause_s = _seconds(check, "Interval")
    period_left_s = started_s + _seconds(check, "StartPeriod") - last_s
    if period_left_s > 0 and version >= HAS_START_INTERVAL:
        pause_s = min(pause_s, period_left_s, _seconds(check, "StartInterval"))
    return last_s + pause_s


def check_command(inspected: Json) -> Hook:
    """Return the health check of a container as the command that the engine runs."""
    kind, *words = inspected["Config"]["Healthcheck"]["Test"]
    if kind != "CMD-SHELL":
        return Hook(command=tuple(words))
    shell = inspected["Config"].get("Shell") or ("/bin/sh", "-c")
    return Hook(command=(*shell, *words))


def _seconds(check: Json, name: str) -> float:
    """Return a duration of a health check, or the engine's default where it is 0 or missing."""
    return float(check.get(name, 0) / SECOND_NS or _DEFAULTS_S[name])


async def _passes(engine: Engine, inspected: Json, limit_s: float) -> bool:
    """Run the check once, to its end; it is killed after `limit_s`, or when this is cancelled."""
    container = inspected["Id"]
    created = list[str]()

    async def kill() -> None:  # the engine's API cannot kill an exec
        with contextlib.suppress(ClusterError, OSError):
            pid = await engine.exec_pid(created[0]) if created else 0
            if container in await asyncio.to_thread(Path(f"/proc/{pid}/cgroup").read_text):
                os.killpg(pid, signal.SIGKILL)

    async def limit() -> None:
        await asyncio.sleep(limit_s)
        while True:  # a busy engine may not have started it yet
            await kill()
            await asyncio.sleep(_KILL_PAUSE_S)

    payload = exec_payload(check_command(inspected))
    try:
        running = engine.execute(container, payload, on_created=created.append)
        exit_code, _ = await run_beside(running, limit())
    except asyncio.CancelledError:
        await wait_at_most(_GAP_S, kill())
        raise
    return exit_code == 0
