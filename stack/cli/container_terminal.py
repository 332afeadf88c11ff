"""Connects the terminal, or standard input and output, to a command in a container."""

import os
import signal
import sys
import termios
import time
import tty
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Final

from click.exceptions import Exit

from stack.console.terminal import size
from stack.engine.dial import write_all
from stack.engine.payloads import Json
from stack.engine.raw_stream import RawStream, wait_for_any
from stack.engine_api.log_frames import STDERR, split_frames
from stack.errors import EngineError, UsageError

_CHUNK_BYTES: Final = 64 * 1024
_MAX_WAITING_BYTES: Final = 256 * 1024
_END_S: Final = 2.0
_END_POLL_S: Final = 0.05

DEFAULT_KEYS: Final = "ctrl-p,ctrl-q"
_WITH_CONTROL: Final = "abcdefghijklmnopqrstuvwxyz@[\\]^_"

Resize = Callable[[int, int], None]
"""Sets columns and lines of the terminal in the container."""


def converse(
    stream: RawStream,
    early: bytes,
    *,
    has_input: bool,
    has_terminal: bool,
    resize: Resize,
    detach_keys: str = "",
) -> bool:
    """Copy in both directions until the output ends; return False if the user has left before.

    Args:
        stream: the connection to the command; it is closed in the end.
        early: output that has arrived already.
        has_input: whether standard input goes to the command.
        has_terminal: whether the command has a terminal, whose output has no frames.
        resize: called with the size of the local terminal, first and whenever it changes, if the
            command has one.
        detach_keys: with which users of a terminal leave the command alone, as in Docker's client.

    Raises:
        UsageError: invalid keys.
    """
    keys = DetachKeys(detach_keys or DEFAULT_KEYS)
    stream.begin()
    write = _printer(has_frames=not has_terminal)
    is_raw = has_input and has_terminal and sys.stdin.isatty()
    try:
        watched = _watched_size(resize if has_terminal else None)
        with _raw_terminal(is_wanted=is_raw), watched as (changes, changed):
            # TLS may have decrypted more than the head, and the socket would not tell.
            write(early + (stream.read() or b""))
            sources = [changes, *([sys.stdin.fileno()] if has_input else [])]
            while True:
                # Input that the command does not take waits in its pipe, not here.
                listened = sources if stream.waiting < _MAX_WAITING_BYTES else [changes]
                has_output, ready = wait_for_any(stream, listened)
                if has_output:
                    data = stream.read()
                    if data == b"":
                        return True
                    write(data or b"")
                if changes in ready:
                    changed()
                if has_input and sys.stdin.fileno() in ready:
                    typed = os.read(sys.stdin.fileno(), _CHUNK_BYTES)
                    if typed:
                        passed = keys.passed(typed) if is_raw else typed
                        if passed is None:
                            return False
                        stream.write(passed)
                        stream.flush()
                    else:
                        stream.end()
                        sources = [changes]
                        has_input = False
    finally:
        stream.close()


def exit_code(read_state: Callable[[], Json]) -> int | None:
    """Return the exit code of a process whose output has ended, None if it goes on without.

    Args:
        read_state: returns its state: Running and ExitCode. The engine notices the end of a process
            a little later than that of its output.
    """
    deadline_s = time.monotonic() + _END_S
    while (state := read_state())["Running"] and time.monotonic() < deadline_s:
        time.sleep(_END_POLL_S)
    return None if state["Running"] else int(state["ExitCode"] or 0)


class DetachKeys:
    """Finds the keys that leave a command alone in what is typed."""

    def __init__(self, names: str) -> None:
        """Read keys such as "ctrl-p,ctrl-q" or "x".

        Raises:
            UsageError: there is no such key.
        """
        self._sequence = b"".join(_key(name) for name in names.split(","))
        self._typed = 0  # how many of them were typed last

    def passed(self, typed: bytes) -> bytes | None:
        """Return what the command gets, None once all keys were typed.

        The first keys wait for the next ones, which show whether they are meant.
        """
        passed = bytearray()
        for number in typed:
            if number != self._sequence[self._typed]:
                passed += self._sequence[: self._typed]
                self._typed = 0
            if number == self._sequence[self._typed]:
                self._typed += 1
                if self._typed == len(self._sequence):
                    return None
            else:
                passed.append(number)
        return bytes(passed)


def _key(name: str) -> bytes:
    if len(name) == 1 and name.isascii():
        return name.encode()
    _, control, letter = name.lower().partition("ctrl-")
    if control and len(letter) == 1 and letter in _WITH_CONTROL:
        return bytes([ord(letter.upper()) & 0x1F])
    raise UsageError(f"--detach-keys: {name!r} is no key: write such as ctrl-p,ctrl-q")


def _printer(*, has_frames: bool) -> Callable[[bytes], None]:
    """Return a function that prints what a command has printed, at once."""
    rest = b""

    def write(data: bytes) -> None:
        nonlocal rest
        if not has_frames:
            write_all(sys.stdout.fileno(), data)
            return
        frames, rest = split_frames(rest + data)
        for number, content in frames:
            write_all((sys.stderr if number == STDERR else sys.stdout).fileno(), content)

    return write


@contextmanager
def _raw_terminal(*, is_wanted: bool) -> Iterator[None]:
    """Let every key through to the command, Ctrl-C as well."""
    if not is_wanted:
        yield
        return

    def end(number: int, _frame: FrameType | None) -> None:
        raise Exit(128 + number)  # the terminal must not stay as it is

    descriptor = sys.stdin.fileno()
    before = termios.tcgetattr(descriptor)
    previous = signal.signal(signal.SIGTERM, end)
    try:
        tty.setraw(descriptor)
        yield
    finally:
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)
        signal.signal(signal.SIGTERM, previous)


@contextmanager
def _watched_size(resize: Resize | None) -> Iterator[tuple[int, Callable[[], None]]]:
    """Set the size now, and yield what can be read after each change, and what to call then."""
    reading, writing = os.pipe()

    def note(_signal: int, _frame: FrameType | None) -> None:
        os.write(writing, b"x")

    def changed() -> None:
        os.read(reading, _CHUNK_BYTES)
        update()

    def update() -> None:
        if resize is not None:
            with suppress(EngineError):  # the command has just ended
                resize(*size())

    previous = signal.signal(signal.SIGWINCH, note)
    try:
        update()
        yield reading, changed
    finally:
        signal.signal(signal.SIGWINCH, previous)
        os.close(reading)
        os.close(writing)
