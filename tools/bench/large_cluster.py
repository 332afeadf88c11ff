"""Real `stackd` managers with many simulated nodes, for `scripts/bench/control_plane`.

The nodes are the agents of `tools.bench.idle_cluster`. The managers are drained, and have an
engine without containers. Managers and nodes each have half of the machine's cores: the nodes' many
threads would otherwise leave a manager a few percent of one.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tools.bench.idle_processes import IdleApi, cpu_s_of, empty_engine, start_idle, until
from tools.lab.host import ROOT
from tools.lab.lab import PLAIN_SPEC
from tools.support.free_port import free_port

NODES_A_PROCESS = 250  # gRPC holds several files a channel
SLICE_S = 0.02
CORES = sorted(os.sched_getaffinity(0))
MANAGER_CORES = CORES[: len(CORES) // 2] or CORES
NODE_CORES = CORES[len(CORES) // 2 :]


class Stackd:
    """One manager, which can be stopped and started again."""

    def __init__(self, directory: Path, checkout: Path) -> None:
        self.directory = directory
        self.port = free_port()
        self.addr = f"127.0.0.1:{self.port}"
        self.cores: float | None = None  # how much CPU it may use
        self._checkout = checkout
        self._ended_cpu_s = 0.0
        self._process: subprocess.Popen[bytes] | None = None
        self._stopping = threading.Event()

    def start(self) -> None:
        """Start the process, and wait for its API."""
        options = {
            "state-dir": self.directory / "state",
            "socket": self.directory / "api.sock",
            "run-dir": self.directory / "run",
            "engine": f"unix://{self.directory}/no-engine.sock",
            "network-socket": self.directory / "netd.sock",
            "hostname": self.directory.name,
        }
        command = [str(self._checkout / ".venv/bin/python"), "-m", "cluster.daemon.main"]
        command += [f"--{name}={value}" for name, value in options.items()]
        with (self.directory / "log").open("ab") as log, _on(MANAGER_CORES):
            self._process = process = subprocess.Popen(command, cwd=self._checkout, stderr=log)
        self._stopping.clear()
        self._throttling = threading.Thread(target=self._throttle, args=(process,))
        self._throttling.start()
        until(lambda: self._is_listening() or process.poll() is not None)
        if process.poll() is not None:
            sys.exit(f"stackd did not start: {self.log()}")

    def _is_listening(self) -> bool:
        """The socket's file exists a moment before it takes connections."""
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(self.directory / "api.sock")) == 0

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        """End the process, if it runs."""
        if self._process is not None:
            self._stopping.set()
            self._throttling.join()
            self._ended_cpu_s = self.cpu_s()
            self._process.send_signal(how)
            self._process.wait()
            self._process = None

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Make a request to its API."""
        with contextlib.closing(IdleApi(self.directory / "api.sock")) as api:
            return api.call(method, path, body)

    def log(self) -> str:
        """Return what all its processes have logged."""
        return (self.directory / "log").read_text()

    def cpu_s(self) -> float:
        """Return the CPU seconds of all its processes so far."""
        if self._process is None or self._process.poll() is not None:
            return self._ended_cpu_s
        return self._ended_cpu_s + cpu_s_of(self._process.pid)

    def peak_mib(self) -> float:
        """Return the most memory that the running process has had."""
        assert self._process is not None
        status = Path(f"/proc/{self._process.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) / 1024

    def _throttle(self, process: subprocess.Popen[bytes]) -> None:
        """Pause the process whenever it has used more than its `cores`, as a CPU quota does."""
        used_s = self.cpu_s()
        while not self._stopping.wait(SLICE_S):
            before_s = used_s
            used_s = self.cpu_s()
            pause_s = (used_s - before_s) / self.cores - SLICE_S if self.cores else 0
            if pause_s > 0:
                process.send_signal(signal.SIGSTOP)
                time.sleep(pause_s)
                process.send_signal(signal.SIGCONT)


class LargeCluster:
    """Managers and simulated nodes, which end with `stack`."""

    def __init__(self, directory: Path, stack: contextlib.ExitStack) -> None:
        self.managers: list[Stackd] = []
        self._directory = directory
        self._stack = stack

    def add_manager(self, checkout: Path = ROOT) -> Stackd:
        """Start a manager; the first one makes the cluster."""
        manager = Stackd(self._directory / f"manager-{len(self.managers) + 1}", checkout)
        manager.directory.mkdir()
        self._stack.enter_context(empty_engine(manager.directory))
        self._stack.callback(manager.stop, signal.SIGKILL)
        manager.start()
        own = {"ListenAddr": manager.addr, "AdvertiseAddr": manager.addr, "Availability": "drain"}
        if self.managers:
            way = {"RemoteAddrs": [self.managers[0].addr], "JoinToken": self._token("Manager")}
            manager.call("POST", "/swarm/join", {**own, **way})
        else:
            manager.call("POST", "/swarm/init", {**own, "Spec": PLAIN_SPEC})
        self.managers.append(manager)
        return manager

    def add_nodes(self, number: int, checkout: Path = ROOT) -> None:
        """Start simulated nodes, and return once all have registered."""
        (self._directory / "worker-token").write_text(self._token("Worker"))
        for first in range(0, number, NODES_A_PROCESS):
            some = min(NODES_A_PROCESS, number - first)
            words = ("agents", self._directory, self.managers[0].port, some, first)
            with _on(NODE_CORES):
                process = self._stack.enter_context(start_idle(checkout, *words))
            self._stack.callback(process.kill)

    def logged(self, event: str) -> Iterator[str]:
        """Iterate over the IDs of the nodes about which the managers have logged an event."""
        for manager in self.managers:
            for line in manager.log().splitlines():
                if event in line:
                    yield line.partition(" node=")[2].partition(" ")[0]

    def _token(self, role: str) -> str:
        return str(self.managers[0].call("GET", "/swarm")["JoinTokens"][role])


@contextlib.contextmanager
def _on(cores: list[int]) -> Iterator[None]:
    """Keep the processes that start in the context on some cores."""
    os.sched_setaffinity(0, cores)
    try:
        yield
    finally:
        os.sched_setaffinity(0, CORES)
