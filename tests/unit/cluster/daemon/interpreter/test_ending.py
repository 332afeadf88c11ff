"""A process that was told to end, or has failed, ends whatever hangs."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, contextlib, os, signal, threading
from cluster.daemon.interpreter import ending
from cluster.errors import FatalStorageError, Unavailable
from cluster.runtime.task_group import TaskGroup

async def stubborn():
    while True:
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(1)

async def fail(error):
    await asyncio.sleep(0)
    raise error

async def hang_after(error, **kind):
    async with TaskGroup(**kind) as group:
        group.create_task(stubborn())
        group.create_task(fail(error))

async def survive(error, **kind):
    with contextlib.suppress(ExceptionGroup):
        async with TaskGroup(**kind) as group:
            group.create_task(fail(error))
    await asyncio.sleep(3 * ending.LIMIT_S)

async def main():
    stop = ending.Ending().stop
    terminate = threading.Timer(0.05, os.kill, (os.getpid(), signal.SIGTERM)).start
    {step}

ending.LIMIT_S = ending.STOP_LIMIT_S = {limit_s}
asyncio.run(main())
"""


def run(step: str, limit_s: float = 0.1) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", PROGRAM.format(step=step, limit_s=limit_s)]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


@pytest.mark.parametrize(
    ("step", "said"),
    [
        ("await hang_after(FatalStorageError('log: cannot write'))", "log: cannot write"),
        ("await hang_after(ValueError('a bug'), is_vital=True)", "a bug"),
        ("terminate(); await stubborn()", "Timeout"),
        ("terminate(); threading.Event().wait()", "in main"),
    ],
)
def test_a_process_that_hangs_ends_and_says_why(step: str, said: str) -> None:
    done = run(step)
    assert done.returncode == 1
    assert said in done.stderr


@pytest.mark.parametrize(
    "step", ["await survive(ValueError())", "await survive(Unavailable(), is_vital=True)"]
)
def test_a_failure_that_heals_does_not_end_the_process(step: str) -> None:
    done = run(step)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_signal_sets_the_event() -> None:
    assert run("terminate(); await stop.wait()", limit_s=100).returncode == 0
