"""Starts the processes of `tools.bench.idle_cluster`, and measures the manager's."""

import contextlib
import http.client
import http.server
import json
import os
import socket
import socketserver
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Self
from urllib.parse import quote

from tools.lab.host import ROOT

LIMIT_S = 900.0
LOOK_S = 0.004
TICKS = os.sysconf("SC_CLK_TCK")


class IdleApi:
    """The manager's API."""

    def __init__(self, path: Path) -> None:
        """Connect to the socket at `path`."""
        self._connection = http.client.HTTPConnection("localhost", timeout=60)
        self._connection.sock = socket.socket(socket.AF_UNIX)
        self._connection.sock.connect(str(path))

    def close(self) -> None:
        """End the connection."""
        self._connection.close()

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Make a request and return the decoded answer."""
        text = None if body is None else json.dumps(body)
        self._connection.request(method, path, text, {"Content-Type": "application/json"})
        answer = self._connection.getresponse()
        data = answer.read()
        if answer.status >= 400:
            sys.exit(f"{method} {path}: {answer.status} {data.decode()}")
        return json.loads(data) if data else None

    def running(self, name: str) -> int:
        """Return how many tasks of a service run."""
        found = self.call("GET", f"/services?status=true&filters={filters(name=name)}")
        return int(found[0]["ServiceStatus"]["RunningTasks"])

    def tasks(self, **wanted: str) -> list[Any]:
        """Return tasks."""
        found: list[Any] = self.call("GET", f"/tasks?filters={filters(**wanted)}")
        return found


class IdleProcesses:
    """A manager, and agents that join it; all end with the context."""

    def __init__(self, directory: Path, checkout: Path = ROOT) -> None:
        """Start the manager of a checkout, with its state in an empty directory."""
        self.directory = directory
        self._checkout = checkout
        self._started: list[subprocess.Popen[str]] = []
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self._port = probe.getsockname()[1]
        self.manager = self._start("manager")
        self.socket = directory / "api.sock"
        self.api = IdleApi(self.socket)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in reversed(self._started):
            assert process.stdin is not None
            process.stdin.close()
            process.wait(60)

    def join(self, number: int, first: int = 0) -> None:
        """Start agents, numbered from `first`, and return once all are members."""
        self._start("agents", str(number), str(first))

    def cpu_s(self) -> float:
        """Return the CPU seconds of the manager so far."""
        return cpu_s_of(self.manager.pid)

    def rss_mib(self) -> float:
        """Return the manager's memory."""
        pages = int(Path(f"/proc/{self.manager.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / (1 << 20)

    def _start(self, *words: str) -> subprocess.Popen[str]:
        role, *rest = words
        self._started.append(start_idle(self._checkout, role, self.directory, self._port, *rest))
        return self._started[-1]


def start_idle(checkout: Path, *words: object) -> subprocess.Popen[str]:
    """Start a checkout's `tools.bench.idle_cluster`, and return once it is ready."""
    command = [checkout / ".venv/bin/python", "-m", "tools.bench.idle_cluster", *words]
    process = subprocess.Popen(
        list(map(str, command)),
        cwd=checkout,
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert process.stdout is not None
    if not process.stdout.readline():
        sys.exit(f"{words[0]} did not start")
    return process


def cpu_s_of(pid: int) -> float:
    """Return the CPU seconds of a process so far."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


class _EmptyEngine(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        known = {
            "version": {"Version": "28.0.0", "ApiVersion": "1.48", "MinAPIVersion": "1.24"},
            "info": {
                "ServerVersion": "28.0.0",
                "OSType": "linux",
                "Architecture": "x86_64",
                "DockerRootDir": str(Path(str(self.server.server_address)).parent),
            },
            "_ping": "OK",
            "networks": [],
            "json": [],  # containers and images
            "volumes": {"Volumes": []},
        }
        word = self.path.partition("?")[0].rpartition("/")[2]
        if word == "events":
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
            self.rfile.read()
            return
        status = "200 OK" if word in known else "404 Not Found"
        body = json.dumps(known.get(word, {"message": "not found"}))
        self.wfile.write(
            f"HTTP/1.0 {status}\r\nContent-Type: application/json\r\n\r\n{body}".encode()
        )


@contextlib.contextmanager
def empty_engine(directory: Path) -> Iterator[None]:
    """Give the manager in a directory an engine without containers, networks and volumes."""
    with socketserver.ThreadingUnixStreamServer(
        str(directory / "no-engine.sock"), _EmptyEngine
    ) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield
        finally:
            server.shutdown()


def until(condition: Callable[[], object], every_s: float = LOOK_S) -> None:
    """Look until a condition holds."""
    deadline = time.monotonic() + LIMIT_S
    while not condition():
        if time.monotonic() > deadline:
            sys.exit("waited too long")
        time.sleep(every_s)


def filters(**wanted: str) -> str:
    """Return the parameter `filters` of a listing."""
    return quote(json.dumps({key: [value] for key, value in wanted.items()}))
