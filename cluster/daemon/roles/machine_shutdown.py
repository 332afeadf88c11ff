"""Tells `member` whether stackd ends because the machine shuts down."""

import asyncio
from asyncio.subprocess import DEVNULL, PIPE

from cluster.runtime.log import log

SYSTEMD_TIMEOUT_S = 40.0
"""systemd is at its busiest during a shutdown. The node keeps working while it waits."""


async def machine_is_stopping() -> bool:
    """Ask systemd whether the machine shuts down; False without systemd or a response.

    Containers outlive a stackd that is stopped or upgraded, but not the machine. The signal is the
    same for both.
    """
    try:
        process = await asyncio.create_subprocess_exec(
            "systemctl", "is-system-running", stdout=PIPE, stderr=DEVNULL
        )
    except OSError:
        return False
    try:
        async with asyncio.timeout(SYSTEMD_TIMEOUT_S):
            state, _ = await process.communicate()
    except TimeoutError:
        log.warning(
            "systemd has not said whether the machine shuts down; assuming a restart of stackd",
            waited_s=SYSTEMD_TIMEOUT_S,
        )
        process.kill()
        await process.wait()
        return False
    return state.strip() == b"stopping"
