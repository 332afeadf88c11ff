"""Connects the terminal, or standard input and output, to a command in a container."""

import os
import select
import signal
import sys
import termios
import time
import tty
from collections.abc import Callable
from contextlib import ExitStack, closing
from itertools import count
from typing import Final, NamedTuple

from click.exceptions import Exit

from stack.console.terminal import size
from stack.engine.containers import Containers
from stack.engine.dial import write_all
from stack.engine.payloads import Json
from stack.engine.raw_stream import RawStream
from stack.engine_api.log_frames import STDERR, STDOUT, split_frames
from stack.errors import UsageError

_CHUNK_BYTES: Final = 64 * 1024
_MAX_WAITING_BYTES: Final = 256 * 1024
"""Standard input is not read while this much input waits to be sent to the command."""

_PASSED_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_INTERRUPTS_TO_QUIT: Final = 3
"""This Ctrl-C ends the client instead of being passed on, in case the command ignores it."""

_SIGNAL_EXIT_BASE: Final = 128
"""Shells report a process that a signal has ended with this number plus that of the signal."""

_END_S: Final = 2.0
"""How long the engine may take to notice the end of a process whose output has ended."""
_END_POLL_S: Final = 0.05

DEFAULT_KEYS: Final = "ctrl-p,ctrl-q"
_WITH_CONTROL: Final = "abcdefghijklmnopqrstuvwxyz@[\\]^_"


class Session(NamedTuple):
    """How this process is connected to a command."""

    containers: Containers
    place: str  # "exec/ID" or "containers/ID"
    has_terminal: bool  # then the command's output has no frames
    has_input: bool = True  # standard input goes to the command
    passes_signals: bool = False  # except the third Ctrl-C
    detach_keys: str = ""  # they disconnect a terminal, and leave the command running

    def converse(self, stream: RawStream, early: bytes) -> bool:
        """Copy in both directions until the output ends; return False if the user has left before.

        `early` is output that has arrived already. The stream is closed in the end.
        """
        keys = DetachKeys(self.detach_keys or DEFAULT_KEYS)
        stdin = sys.stdin.fileno()
        is_raw = self.has_input and self.has_terminal and sys.stdin.isatty()
        with closing(stream), ExitStack() as undo:
            resized = self._set_up_terminal(undo, is_raw=is_raw)
            stream.begin()
            # TLS may hold decrypted output beyond the HTTP headers, which `select` does not see.
            rest = self._print(early + (stream.read() or b""))
            is_input_open = self.has_input
            while True:
                sources = [resized, stream.fileno()]
                # While the command reads no input, further input stays in the pipe of stdin.
                if is_input_open and stream.waiting < _MAX_WAITING_BYTES:
                    sources.append(stdin)
                ready, _, _ = select.select(sources, [stream] if stream.waiting else [], [])
                if stream.fileno() in ready:
                    if (data := stream.read()) == b"":
                        return True
                    rest = self._print(rest + (data or b""))
                if resized in ready and os.read(resized, _CHUNK_BYTES) and self.has_terminal:
                    width, height = size()
                    self.containers.tell(self.place, "resize", {"w": width, "h": height})
                if stdin in ready:
                    if typed := os.read(stdin, _CHUNK_BYTES):
                        passed = keys.passed(typed) if is_raw else typed
                        if passed is None:
                            return False
                        stream.write(passed)
                    else:
                        stream.end()
                        is_input_open = False
                stream.flush()

    def _set_up_terminal(self, undo: ExitStack, *, is_raw: bool) -> int:
        """Install signal handlers, and make the terminal raw if `is_raw`. `undo` reverts both.

        Returns a pipe that is readable now, and again after each resize of the terminal.
        """
        reading, writing = os.pipe()
        undo.callback(os.close, reading)
        undo.callback(os.close, writing)
        os.write(writing, b"x")
        interrupts = count(1)

        def handle(number: int, _frame: object) -> None:
            if number == signal.SIGWINCH:
                os.write(writing, b"x")
                return
            is_insisting = number == signal.SIGINT and next(interrupts) == _INTERRUPTS_TO_QUIT
            if is_insisting or not self.passes_signals:
                raise Exit(_SIGNAL_EXIT_BASE + number)  # which restores the terminal
            self.containers.tell(self.place, "kill", {"signal": signal.Signals(number).name})

        handled = [signal.SIGWINCH]
        if self.passes_signals:
            handled += _PASSED_SIGNALS
        elif is_raw:
            handled.append(signal.SIGTERM)
        for kind in handled:
            former_handler = signal.signal(kind, handle)
            undo.callback(signal.signal, kind, former_handler)
        if is_raw:  # every key goes to the command, Ctrl-C as well
            before = termios.tcgetattr(sys.stdin)
            undo.callback(termios.tcsetattr, sys.stdin, termios.TCSADRAIN, before)
            tty.setraw(sys.stdin)
        return reading

    def _print(self, data: bytes) -> bytes:
        """Print output at once, and return what belongs to an incomplete frame."""
        frames, rest = ([(STDOUT, data)], b"") if self.has_terminal else split_frames(data)
        for number, content in frames:
            write_all((sys.stderr if number == STDERR else sys.stdout).fileno(), content)
        return rest


def exit_code(read_state: Callable[[], Json]) -> int | None:
    """Return the exit code of a process whose output has ended; None if it keeps running.

    Args:
        read_state: returns its state: Running and ExitCode. The engine notices the end of a process
            a little later than that of its output.
    """
    deadline_s = time.monotonic() + _END_S
    state = read_state()
    while state["Running"] and time.monotonic() < deadline_s:
        time.sleep(_END_POLL_S)
        state = read_state()
    return None if state["Running"] else int(state["ExitCode"] or 0)


class DetachKeys:
    """Watches what is typed for the sequence of keys that disconnects from a command."""

    def __init__(self, names: str) -> None:
        """Read keys such as "ctrl-p,ctrl-q" or "x".

        Raises:
            UsageError: there is no such key.
        """
        self._sequence = b"".join(_key(name) for name in names.split(","))
        self._held = b""  # the beginning of the sequence, if that was typed last

    def passed(self, typed: bytes) -> bytes | None:
        """Return the input to pass on to the command; None once the whole sequence was typed.

        The beginning of the sequence is held back until the next keys show whether it was meant.
        """
        typed = self._held + typed
        if self._sequence in typed:
            return None
        begun = max(n for n in range(len(self._sequence)) if typed.endswith(self._sequence[:n]))
        self._held = self._sequence[:begun]
        return typed.removesuffix(self._held)


def _key(name: str) -> bytes:
    """Return the byte of a key such as "x" or "ctrl-p"; Ctrl keeps a letter's low five bits."""
    if len(name) == 1 and name.isascii():
        return name.encode()
    _, control, letter = name.lower().partition("ctrl-")
    if control and len(letter) == 1 and letter in _WITH_CONTROL:
        return bytes([ord(letter.upper()) & 0x1F])
    raise UsageError(f"--detach-keys: {name!r} is not a key: write it like ctrl-p,ctrl-q")
