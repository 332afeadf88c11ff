"""A TCP connection to a probe that is kept open."""

import contextlib
import subprocess
from collections.abc import Iterator, Sequence


class Held:
    """A connection that is kept."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.peer = self._line()

    def say(self, text: str) -> str:
        """Send a line; what comes back."""
        assert self._process.stdin
        self._process.stdin.write(text + "\n")
        self._process.stdin.flush()
        return self._line()

    def _line(self) -> str:
        assert self._process.stdout
        return self._process.stdout.readline().strip()


@contextlib.contextmanager
def holding(command: Sequence[str]) -> Iterator[Held]:
    """Run a probe that holds a connection (`hold`) as long as the context lasts."""
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdin
        try:
            yield Held(process)
        finally:
            process.stdin.close()
            process.wait(20)
