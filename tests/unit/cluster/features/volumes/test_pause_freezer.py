"""The pause guard with a real control group, in states that a real engine reaches too rarely."""

from __future__ import annotations

import os
import secrets
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.features.volumes.node.pause_guard import _Container

FREEZERS = Path("/sys/fs/cgroup/freezer")
LIKE_RUNC = """
import _thread, os, sys, time
for _ in range(200):
    _thread.start_new_thread(time.sleep, (60,))
os.execv(sys.executable, sys.orig_argv)
"""

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not os.access(FREEZERS, os.W_OK), reason="needs root and cgroup v1"),
]


@pytest.fixture
def state(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The freezer of a process that was caught in `execve`, and that the engine takes as running."""
    group = FREEZERS / f"stackyard-test-{secrets.token_hex(8)}"
    group.mkdir()
    state = group / "freezer.state"
    process = subprocess.Popen([sys.executable, "-I", "-S", "-c", LIKE_RUNC])
    inspected = b'{"Pid":%d,"Paused":false}' % process.pid
    monkeypatch.setattr(_Container, "_inspect", lambda *_: inspected)
    try:
        (group / "cgroup.procs").write_text(str(process.pid))
        while not stays_freezing(state):
            state.write_text("THAWED")
            time.sleep(0.003)
        yield state
    finally:
        state.write_text("THAWED")
        process.kill()
        process.wait()
        group.rmdir()


def stays_freezing(state: Path) -> bool:
    state.write_text("FROZEN")
    for _ in range(100):
        if state.read_text() == "FROZEN\n":
            return False
        time.sleep(0.005)
    return True


def test_a_stuck_freeze_is_completed_and_ends_with_the_pause(state: Path) -> None:
    container = _Container("", state.parent.name)
    container.let_commands_start(time.monotonic() + 120)
    assert state.read_text() == "FROZEN\n"
    assert container.end_pause()
    assert state.read_text() == "THAWED\n"
