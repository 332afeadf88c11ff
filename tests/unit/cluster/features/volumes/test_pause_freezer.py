"""The pause guard with a real control group, in states that a real engine reaches too rarely."""

import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from cluster.engine.freeze_guard import Freezer
from tests.support.control_groups import CAN_FREEZE, IS_V1, GroupedProcess

LIKE_RUNC = """
import _thread, os, sys, time
for _ in range(200):
    _thread.start_new_thread(time.sleep, (60,))
os.execv(sys.executable, sys.orig_argv)
"""

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not (CAN_FREEZE and IS_V1), reason="needs root and cgroup v1"),
]


@pytest.fixture
def state() -> Iterator[Path]:
    """The freezer of a process that was caught in `execve`."""
    with closing(GroupedProcess("1", [sys.executable, "-I", "-S", "-c", LIKE_RUNC])) as process:
        while not stays_freezing(process.state):
            process.thaw()
            time.sleep(0.003)
        yield process.state


def stays_freezing(state: Path) -> bool:
    state.write_text("FROZEN")
    for _ in range(100):
        if state.read_text() == "FROZEN\n":
            return False
        time.sleep(0.005)
    return True


def test_a_stuck_freeze_is_completed(state: Path) -> None:
    Freezer(str(state)).freeze(time.monotonic() + 120)
    assert state.read_text() == "FROZEN\n"
