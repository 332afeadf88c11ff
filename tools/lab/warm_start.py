"""Starts daemons by forking a process that has imported their modules, which saves most time.

Each daemon is forked, so that it has memory, connections and a process ID of its own, and runs the
`main` that its command runs. Tests of the start itself use the commands.
"""

import contextlib
import ctypes
import gc
import importlib
import json
import os
import pkgutil
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from threading import Lock
from types import TracebackType
from typing import Literal, NoReturn, Self

from stack.version import package_version
from tools.lab.host import ROOT, Host, LabError, environment, home_cgroup, running

Daemon = Literal["netd", "stackd"]
NAMESPACES = ("ipc", "uts", "net", "pid", "mnt")
_SET_NAME = 15  # of prctl


class WarmStarts:
    """A process for each kind of daemon, as long as the context lasts; the daemons outlive it."""

    def __init__(self) -> None:
        self._servers: dict[Daemon, subprocess.Popen[str]] = {}
        self._lock = Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, _: type[BaseException] | None, __: BaseException | None, ___: TracebackType | None
    ) -> None:
        with self._lock:
            for server in self._servers.values():
                server.communicate()  # closes its input, which ends it
            self._servers.clear()

    def start(
        self, host: Host, what: Daemon, command: Sequence[str], variables: Mapping[str, str]
    ) -> int:
        """Start a daemon in a host; returns its process ID there.

        Args:
            host: it is powered on.
            what: the daemon.
            command: the words with which a shell would start it.
            variables: its environment.

        Raises:
            LabError: it could not be started.
        """
        request = {
            "init": running(host, "init"),
            "group": str(home_cgroup(host)),
            "log": str(host.log(what)),
            "command": list(command),
            "variables": dict(variables),
        }
        with self._lock:
            server = self._servers.get(what) or self._serve(what)
            assert server.stdin
            assert server.stdout
            with contextlib.suppress(BrokenPipeError):  # it has ended, and gives no answer
                server.stdin.write(json.dumps(request) + "\n")
                server.stdin.flush()
            answer = server.stdout.readline().strip()
        if not answer.isdigit():
            reason = answer or "the process that imports its modules ended, see stderr"
            raise LabError(f"{what} on {host.name} could not be started: {reason}")
        return int(answer)

    def _serve(self, what: Daemon) -> subprocess.Popen[str]:
        server = subprocess.Popen(
            [sys.executable, "-m", "tools.lab.warm_start", what],
            cwd=ROOT,
            env=environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,  # Ctrl-C is for the tests, which end it
        )
        self._servers[what] = server
        return server


def load(what: str) -> Callable[[], object]:
    """Import what a daemon needs, and return its `main`."""
    if what == "stackd":
        import cluster.daemon.process
        from cluster.daemon.stackd_command import stackd as start

        for module in pkgutil.walk_packages(cluster.__path__, "cluster."):  # those of managers too
            importlib.import_module(module.name)
    else:
        import cluster.network.netd_process
        from cluster.daemon.netd_command import netd as start
    package_version()  # it asks git, once
    gc.freeze()
    return start


def serve() -> None:
    """Answer requests with process IDs; returns only in the processes that become daemons."""
    for line in sys.stdin:
        request = json.loads(line)
        answers, answer = os.pipe()
        child = os.fork()
        if not child:
            _become_daemon(request, answer)
            return
        os.close(answer)
        os.waitpid(child, 0)
        with os.fdopen(answers) as pipe:
            print(pipe.read() or "it ended at once", flush=True)
    sys.exit()


def _become_daemon(request: dict[str, object], answer: int) -> None:
    """Enter the host, and return in a child of its process 1."""
    try:
        _enter(int(str(request["init"])), Path(str(request["group"])))
        if os.fork():  # only children are in the other process namespace
            os.wait()
            os._exit(0)
        if pid := os.fork():
            os.write(answer, str(pid).encode())
            os._exit(0)
    except OSError as error:
        os.write(answer, str(error).encode())
        os._exit(1)
    _dress(request)


def _enter(init: int, group: Path) -> None:
    """Join a host's control group and the namespaces of its process 1."""
    (group / "cgroup.procs").write_text("0")
    libc = ctypes.CDLL(None, use_errno=True)
    for place in [os.open(f"/proc/{init}/ns/{name}", os.O_RDONLY) for name in NAMESPACES]:
        if libc.setns(place, 0):
            raise OSError(ctypes.get_errno(), "setns")


def _dress(request: dict[str, object]) -> None:
    """Take the standard streams, variables, arguments and name of the daemon."""
    command = request["command"]
    variables = request["variables"]
    assert isinstance(command, list)
    assert isinstance(variables, dict)
    os.setsid()
    log = os.open(str(request["log"]), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    nothing = os.open(os.devnull, os.O_RDONLY)
    for source, target in ((nothing, 0), (log, 1), (log, 2)):
        os.dup2(source, target)
    os.closerange(3, 1024)
    os.environ.clear()
    os.environ.update(variables)
    sys.argv[:] = command
    name = Path(command[0]).name.encode()
    ctypes.CDLL(None).prctl(_SET_NAME, name, 0, 0, 0)


def _main() -> NoReturn:
    start = load(sys.argv[1])
    serve()
    start()
    sys.exit()


if __name__ == "__main__":
    _main()
