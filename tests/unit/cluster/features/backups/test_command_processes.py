"""Killing real processes so that each is collected by its own parent."""

import asyncio
import signal
import sys

from cluster.features.backups.node.command_processes import kill_group

SCRIPT = """
import os, subprocess, time
child = subprocess.Popen(["sleep", "300"])
print("started", flush=True)
ending = os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
print("the child got signal", ending.si_status, flush=True)
child.wait()
time.sleep(300)
"""


async def test_a_child_is_killed_and_collected_before_its_parent() -> None:
    command = await asyncio.create_subprocess_exec(
        sys.executable, "-c", SCRIPT, stdout=asyncio.subprocess.PIPE, start_new_session=True
    )
    assert await command.stdout.readline() == b"started\n"
    async with asyncio.timeout(60):
        await kill_group(command.pid)
        output, _ = await command.communicate()
    assert output == b"the child got signal 9\n"
    assert command.returncode == -signal.SIGKILL
