"""Starts a program whose standard input and output are one socket.

The subprocesses of asyncio kill the program, or wait for ever, when their start is cancelled.
"""

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Any, Final, Self

from cluster.errors import Unavailable
from cluster.features.volumes.node.files import in_thread

CHUNK_BYTES: Final = 1024 * 1024

KILLED_FIRST: Final = ("choom", "--adjust=1000", "--")
"""Runs a program with the highest OOM score. It would inherit the negative score of stackd, and the
kernel would then kill a database to make room for its backup. This needs /proc, so it must come
before a change of the mount namespace."""


class ChildProcess:
    """A program in a process group of its own; its owner must `close` it."""

    def __init__(
        self, command: Sequence[str], errors: IO[bytes] | None = None, **options: Any
    ) -> None:
        """Start it; `errors` takes its messages, and `options` are for `subprocess.Popen`."""
        self._socket, theirs = socket.socketpair()
        with theirs, contextlib.ExitStack() as failure:
            failure.enter_context(self._socket)
            theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, CHUNK_BYTES)
            self._process = subprocess.Popen(
                command,
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=errors,
                start_new_session=True,
                **options,
            )
            failure.pop_all()
        self._socket.settimeout(0)

    @property
    def has_ended(self) -> bool:
        """Whether the program has ended."""
        return self._process.poll() is not None

    def moved_bytes(self) -> int | None:
        """Return the bytes that the program has read and written, None if /proc does not say."""
        try:
            words = Path(f"/proc/{self._process.pid}/io").read_text().split()
        except OSError:
            return None
        counts = dict(zip(words[::2], map(int, words[1::2]), strict=True))
        return counts["rchar:"] + counts["wchar:"] + counts["read_bytes:"]

    async def read(self) -> bytes:
        """Return the next output, b"" at its end."""
        try:
            return await asyncio.get_running_loop().sock_recv(self._socket, CHUNK_BYTES)
        except ConnectionError:
            return b""

    async def write(self, data: bytes) -> bool:
        """Write input, and return whether the program still takes it."""
        try:
            await asyncio.get_running_loop().sock_sendall(self._socket, data)
        except ConnectionError:
            return False
        return True

    def end_input(self) -> None:
        """Let the program read the end of its input."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)

    def wake(self) -> None:
        """Interrupt the waits of the program and its children with a signal that ends none."""
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGCHLD)

    async def wait(self) -> int:
        """Return the exit status."""
        return await in_thread(self._process.wait)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        """Kill the program and its children, and wait for its end."""
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
        self.close()
        await in_thread(self._process.wait)

    def close(self) -> None:
        """Close the socket; the program may continue."""
        self._socket.close()


class DataProgram(ChildProcess):
    """A program that copies data. If memory runs out, the kernel kills it before any container."""

    def __init__(
        self, name: str, command: Sequence[str], errors: IO[bytes], **options: Any
    ) -> None:
        """Start it; errors call it `name`."""
        super().__init__((*KILLED_FIRST, *command), errors, **options)
        self._name = name

    async def wait(self) -> int:
        """Return the exit status.

        Raises:
            Unavailable: it was killed, which says nothing about the data.
        """
        status = await super().wait()
        if status == -signal.SIGKILL:
            raise killed_error(self._name)
        return status


def killed_error(name: str) -> Unavailable:
    """Return the error for a program that has ended by SIGKILL."""
    return Unavailable(
        f"{name} was killed on {os.uname().nodename}, most likely because memory ran out there",
        hint="free memory on that node, or give its services memory limits",
    )


def count_oom_kills() -> int:
    """Return how many processes this host's kernel has killed for lack of memory."""
    words = Path("/proc/vmstat").read_text().split()
    return int(dict(zip(words[::2], words[1::2], strict=True)).get("oom_kill", 0))
