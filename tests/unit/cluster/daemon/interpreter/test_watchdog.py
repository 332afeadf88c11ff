"""A daemon pings systemd as long as its event loop makes progress."""

import contextlib
import itertools
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest

from cluster.daemon.interpreter.watchdog import LOOK_S, MAX_BUSY_S, Look, next_look

PROGRAM = """
import asyncio, os, resource, threading, time
from cluster.daemon.interpreter import process_settings, watchdog
from cluster.system.systemd import notify

def report_silence(*arguments, real=watchdog.next_look):
    look = real(*arguments)
    if not look.is_alive:
        notify("SILENT")
    return look

async def daemon(stop):
    {step}

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
watchdog.LOOK_S = 0.005
watchdog.next_look = report_silence
{setting}
process_settings.prepare_process("info")
asyncio.run(process_settings.run_process(daemon, 100))
"""
PING = "WATCHDOG=1"
START = Look(ticks=0, cpu_s=0.0, ticked_s=0.0)


class Systemd:
    """Starts a daemon, and receives its messages."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._stack = stack
        self._socket = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        self._socket.bind("")  # the kernel chooses an abstract name
        self._socket.settimeout(60)

    def start(self, step: str, setting: str = "", **variables: str) -> subprocess.Popen[str]:
        address = "@" + self._socket.getsockname()[1:].decode()
        usual = {"NOTIFY_SOCKET": address, "WATCHDOG_USEC": "180000000", "WATCHDOG_PID": ""}
        process = subprocess.Popen(
            [sys.executable, "-c", PROGRAM.format(step=step, setting=setting)],
            env=os.environ | usual | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def receive(self) -> str:
        return self._socket.recv(100).decode()

    def wait_for(self, message: str) -> None:
        while self.receive() != message:
            pass

    def has_message(self) -> bool:
        self._socket.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            return bool(self.receive())
        return False


@pytest.fixture
def systemd() -> Iterator[Systemd]:
    with contextlib.ExitStack() as stack:
        yield Systemd(stack)


@pytest.mark.parametrize(
    ("limit_us", "ping"), [("180000000", f"{PING}\nWATCHDOG_USEC=20000000"), ("60000000", PING)]
)
def test_a_daemon_pings_and_shortens_only_the_shipped_limit(systemd, limit_us, ping):
    own_pid = "os.environ['WATCHDOG_PID'] = str(os.getpid())"
    systemd.start("await stop.wait()", own_pid, WATCHDOG_USEC=limit_us)
    pings = (message for message in iter(systemd.receive, "") if message != "SILENT")
    assert {next(pings) for _ in range(10)} == {ping}


@pytest.mark.parametrize(
    ("step", "setting"),
    [("threading.Event().wait()", ""), ("while True: pass", "watchdog.MAX_BUSY_S = 0")],
)
def test_a_daemon_that_hangs_stops_pinging_and_shows_where(systemd, step, setting):
    process = systemd.start(f"notify('BEGINS')\n    {step}", setting)
    systemd.wait_for("BEGINS")
    messages = iter(systemd.receive, "")
    pairs = itertools.islice(itertools.pairwise(messages), 2000)
    assert ("SILENT", "SILENT") in pairs  # two looks without a ping between them
    process.send_signal(signal.SIGABRT)
    said, _ = process.communicate(timeout=60)
    assert process.returncode == -signal.SIGABRT
    assert "in daemon" in said
    assert said.count("hread 0x") == 2  # both threads


@pytest.mark.parametrize(
    "variables", [{"NOTIFY_SOCKET": ""}, {"WATCHDOG_USEC": ""}, {"WATCHDOG_PID": "1"}]
)
def test_a_daemon_that_is_not_watched_starts_no_thread(systemd, variables):
    process = systemd.start("print(threading.active_count())", **variables)
    assert process.communicate(timeout=60)[0] == "1\n"
    assert not systemd.has_message()


def test_children_inherit_no_variable_of_systemd(systemd):
    process = systemd.start(
        "os.system('env | grep -cE ^NOTIFY_\\\\|^WATCHDOG_'); notify('READY=1')"
    )
    systemd.wait_for("READY=1")
    assert process.communicate(timeout=60)[0] == "0\n"


def test_the_first_look_after_a_stall_of_the_host_pings():
    assert next_look(START, ticks=0, cpu_s=0.0, now_s=15 + LOOK_S).is_alive


def test_a_blocked_loop_is_alive_again_with_its_next_tick():
    look = START
    for number in range(1, 4):
        look = next_look(look, ticks=0, cpu_s=0.0, now_s=number * LOOK_S)
    assert not look.is_alive
    assert next_look(look, ticks=1, cpu_s=0.0, now_s=10.0).is_alive


def test_a_loop_that_computes_is_alive_for_a_limited_time():
    look = START
    now_s = 0.0
    while look.is_alive:
        now_s += LOOK_S
        look = next_look(look, ticks=0, cpu_s=now_s / 100, now_s=now_s)
    assert MAX_BUSY_S <= now_s < MAX_BUSY_S + 10
