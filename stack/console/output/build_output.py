"""Holds back the log of a build, prints it if the build fails, and shows that a long build lives.

`stack.deploy.building.build` supplies the lines. All output goes to standard error.
"""

import re
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event, Thread
from typing import Final

from stack.console import terminal
from stack.console.output.terminal_table import shortened
from stack.deploy.secrets.hidden_values import without_hidden

MAX_KEPT_LINES: Final = 10_000
"""A step that prints without end must not fill the memory; the cause is in the last lines."""

REDRAW_S: Final = 0.5

PLAIN_TERMINAL_SIGN_S: Final = 30.0
"""A terminal that cannot be redrawn gets a line so often."""

PIPELINE_SIGN_S: Final = 300.0
"""Some hosts of pipelines end a job after ten minutes without output."""

_CONTROL_SEQUENCE: Final = r"\x1b\[[0-9;?]*[A-Za-z]"
_ERASE_LINE: Final = "\r\x1b[K"


@contextmanager
def held_log(*, shows_life: bool) -> Iterator[Callable[[str], None]]:
    """Yield a function that takes the builder's output; an exception prints what it has taken."""
    log = _BuildLog()
    try:
        with _signs_of_life(log, is_wanted=shows_life):
            yield log.add
    except BaseException as error:
        # A pipeline is interrupted if its build hangs. A person has seen where the build was.
        if not isinstance(error, KeyboardInterrupt) or not sys.stderr.isatty():
            log.print()
        raise


class _BuildLog:
    """The last lines of a builder's output, without its colours."""

    def __init__(self) -> None:
        self._lines: deque[str] = deque(maxlen=MAX_KEPT_LINES)
        self._unfinished = ""
        self._count = 0
        self._latest = ""  # the last line that is not empty
        self._began_s = time.monotonic()

    def add(self, text: str) -> None:
        """Take some output, which may end within a line."""
        *lines, self._unfinished = (self._unfinished + text).split("\n")
        for line in lines:
            plain = re.sub(_CONTROL_SEQUENCE, "", without_hidden(line))
            last_drawn = plain.rstrip("\r").rpartition("\r")[2]  # of a progress bar
            self._lines.append(last_drawn)
            self._count += 1
            self._latest = last_drawn.strip() or self._latest

    def status(self) -> str:
        """Return one line with the time so far and the latest output."""
        passed = f"  {time.monotonic() - self._began_s:.0f} s"
        return f"{passed}: {terminal.one_line(self._latest)}" if self._latest else passed

    def print(self) -> None:
        """Print the lines."""
        if self._unfinished:
            self.add("\n")
        lines = list(self._lines)
        if self._count > len(lines):
            left_out = self._count - len(lines)
            terminal.show_progress(f"(the first {left_out} lines of the log are left out)")
        for line in lines:
            terminal.show_progress(line)


@contextmanager
def _signs_of_life(log: _BuildLog, *, is_wanted: bool) -> Iterator[None]:
    """Show the status of a build from time to time: in place if possible, and else as lines."""
    if not is_wanted:
        yield
        return
    is_redrawn = terminal.is_capable(sys.stderr)
    has_ended = Event()

    def repeat() -> None:
        while not has_ended.wait(_period_s(is_redrawn=is_redrawn)):
            if is_redrawn:
                _redraw(log.status())
            else:
                terminal.show_progress(log.status())

    thread = Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
        if is_redrawn:
            _redraw("")


def _period_s(*, is_redrawn: bool) -> float:
    if is_redrawn:
        return REDRAW_S
    return PLAIN_TERMINAL_SIGN_S if sys.stderr.isatty() else PIPELINE_SIGN_S


def _redraw(line: str) -> None:
    columns, _ = terminal.size(err=True)
    sys.stderr.write(_ERASE_LINE + shortened(line, columns - 1))  # a wrapped line would stay
    sys.stderr.flush()
