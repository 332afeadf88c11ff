"""Runs `stack` by forking a process that has imported its modules, which saves most of its CPU time.

Each command is a process of its own, with pipes as standard streams, and runs the `main` that the
installed program runs. A fork cannot show a missing import, or a variable that is read when Python
starts: the tests of typed commands and documents run the installed program, as does each command that
is given an environment of its own.
"""

import contextlib
import gc
import importlib
import json
import os
import pkgutil
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NoReturn

from stack.version import package_version
from tools.lab.host import ROOT, LabError, environment, kill

MOST_REQUEST_BYTES = 100_000


class WarmCommands:
    """The process from which commands are forked, until it is closed; threads may share it."""

    def __init__(self, launcher: Sequence[str] = ()) -> None:
        """`launcher` is a command that becomes the process, such as ``nsenter --net=…``."""
        self._variables = _lasting(environment())
        self._requests, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            self._server = subprocess.Popen(
                [*launcher, sys.executable, "-m", "tools.lab.warm_commands", str(theirs.fileno())],
                cwd=ROOT,
                env=self._variables,
                stdin=subprocess.PIPE,  # Python sets up its streams for the kind that they are now
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                pass_fds=[theirs.fileno()],
            )

    def close(self) -> None:
        """End the process."""
        self._requests.close()
        with self._server:
            self._server.kill()

    def can_run(self, command: Sequence[str], variables: Mapping[str, str]) -> bool:
        """Whether a fork would run the command as a new process with these variables does."""
        fits = len(json.dumps([command, str(ROOT), {}])) < MOST_REQUEST_BYTES
        return fits and _lasting(variables) == self._variables

    def run(
        self,
        command: Sequence[str],
        timeout_s: float,
        directory: Path = ROOT,
        variables: Mapping[str, str] = {},
    ) -> subprocess.CompletedProcess[str]:
        """Run a command line of `stack` with empty input, as `subprocess.run` does.

        The `variables` are added to its environment after the modules have been imported.

        Raises:
            subprocess.TimeoutExpired: it took too long, and was killed.
            LabError: the process that imports the modules has ended.
        """
        request = json.dumps([command, str(directory), variables])
        readers, writers = zip(*(os.pipe() for _ in range(3)), strict=True)
        with contextlib.suppress(ConnectionError):  # it has ended, and gives no answer
            socket.send_fds(self._requests, [request.encode()], writers)
        for writer in writers:
            os.close(writer)
        received = {reader: bytearray() for reader in readers}
        out, err, status = received.values()  # the last has the process ID, then the exit code
        try:
            if not _read_to_the_end(received, timeout_s):
                raise subprocess.TimeoutExpired(command, timeout_s, bytes(out), bytes(err))
        finally:
            for reader in readers:
                os.close(reader)
            if len(status.split()) == 1:
                kill(int(status), signal.SIGKILL)
        if len(status.split()) != 2:
            assert self._server.stderr
            reason = "" if status else self._server.stderr.read().decode()
            raise LabError(f"stack could not be forked: {reason}")
        return subprocess.CompletedProcess(command, int(status.split()[1]), _text(out), _text(err))


def _lasting(variables: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in variables.items() if name != "PYTEST_CURRENT_TEST"}


def _text(output: bytearray) -> str:
    return output.decode().replace("\r\n", "\n").replace("\r", "\n")


def _read_to_the_end(received: Mapping[int, bytearray], timeout_s: float) -> bool:
    """Add what pipes give to their buffers; return whether all ended in time."""
    deadline = time.monotonic() + timeout_s
    poll = select.poll()
    left = len(received)
    for reader in received:
        poll.register(reader, select.POLLIN)
    while left:
        left_s = deadline - time.monotonic()
        if left_s <= 0:
            break
        for reader, _ in poll.poll(left_s * 1000):
            if data := os.read(reader, 1 << 16):
                received[reader].extend(data)
            else:
                poll.unregister(reader)
                left -= 1
    return not left


def _serve(requests: socket.socket) -> None:
    """Fork for each request; returns only in the processes that become commands."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps them
    while True:
        request, pipes, _, _ = socket.recv_fds(requests, MOST_REQUEST_BYTES, 3)
        if not request:
            sys.exit()
        if not os.fork():
            requests.close()
            command, directory, variables = json.loads(request)
            _become_command(command, *pipes)
            os.chdir(directory)
            os.environ.update(variables)
            return
        for pipe in pipes:
            os.close(pipe)


def _become_command(command: list[str], out: int, err: int, status: int) -> None:
    """Return in a child, whose process ID and exit code this process reports."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if pid := os.fork():
        try:
            os.write(status, b"%d " % pid)
            os.write(status, b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        finally:
            os._exit(0)
    nothing, closed = os.pipe()
    for source, target in ((nothing, 0), (out, 1), (err, 2)):
        os.dup2(source, target)
    for descriptor in (nothing, closed, out, err, status):
        os.close(descriptor)
    sys.argv[:] = command


def _main() -> NoReturn:
    import stack
    from stack.cli.main import main

    for module in pkgutil.walk_packages(stack.__path__, "stack."):
        if module.name != "stack.__main__":
            importlib.import_module(module.name)
    package_version()  # it asks git, once
    gc.freeze()  # or each command would copy the pages that the collector looks at
    _serve(socket.socket(fileno=int(sys.argv[1])))
    main()
    sys.exit()


if __name__ == "__main__":
    _main()
