"""Runs a program in a terminal: tests type keys and wait for its output."""

import fcntl
import os
import pty
import select
import struct
import subprocess
import termios
import time
from collections.abc import Mapping, Sequence
from types import TracebackType


class TerminalSession:
    """A running program; a context manager that ends it."""

    def __init__(
        self, command: Sequence[str], *, env: Mapping[str, str], lines: int = 33, columns: int = 111
    ) -> None:
        """Start a command in a terminal of this size."""
        self._own, theirs = pty.openpty()
        self.resize(lines, columns)
        self._process = subprocess.Popen(
            command, stdin=theirs, stdout=theirs, stderr=theirs, env=env, start_new_session=True
        )
        os.close(theirs)

    def __enter__(self) -> TerminalSession:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._own)

    def resize(self, lines: int, columns: int) -> None:
        """Change the size of the window."""
        fcntl.ioctl(self._own, termios.TIOCSWINSZ, struct.pack("4H", lines, columns, 0, 0))
        if hasattr(self, "_process"):
            self._process.send_signal(28)  # SIGWINCH, as the session is not the terminal's own

    def type(self, text: str) -> None:
        """Press keys."""
        os.write(self._own, text.encode())

    def wait_for(self, text: str, *, limit_s: float = 20.0) -> str:
        """Wait until new output contains a text; return that output.

        Raises:
            AssertionError: it did not come.
        """
        deadline_s = time.monotonic() + limit_s
        found = ""
        while text not in found:
            left_s = deadline_s - time.monotonic()
            ready, _, _ = select.select([self._own], [], [], max(0.0, left_s))
            assert ready, f"waited for {text!r}, got {found!r}"
            try:
                found += os.read(self._own, 65536).decode(errors="replace")
            except OSError:
                raise AssertionError(f"waited for {text!r}, ended with {found!r}") from None
        return found

    def read(self, seconds: float) -> str:
        """Return what is printed within a time."""
        time.sleep(seconds)
        ready, _, _ = select.select([self._own], [], [], 0)
        return os.read(self._own, 65536).decode(errors="replace") if ready else ""

    def exit_code(self, *, limit_s: float = 20.0) -> int:
        """Wait for the end, and return the exit code."""
        return self._process.wait(limit_s)
