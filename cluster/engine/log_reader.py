"""Parses the log of a container, as the engine streams it, into lines with timestamps.

A line begins with its timestamp, which lets a reader resume, and then with details and a space if
these were requested; the details may be empty.  Without a terminal lines come in frames; see
`stack.engine_api.log_frames`.
"""

import re
from collections.abc import Iterator
from datetime import datetime
from functools import lru_cache
from typing import Final

from cluster.model.ids import TaskId
from cluster.model.messages.logs import LogLine
from cluster.model.units import SECOND_NS, Timestamp
from stack.engine_api.log_frames import STDERR, STDOUT, split_frames

_TIMESTAMP: Final = re.compile(
    rb"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(?:Z|[+-]\d\d:\d\d) ?"
)

_FRACTION_AT: Final = len("2026-12-21T18:05:59.")
_FRACTION_DIGITS: Final = 9
_FRACTION_END: Final = _FRACTION_AT + _FRACTION_DIGITS
_CACHED_SECONDS: Final = 64  # the lines of a second share its parsed time, in many logs at once

MAX_LINE_BYTES: Final = 64 << 10
"""Bytes without an end of line, as from a progress bar, after which they are passed on."""


PART_BYTES: Final = 16 << 10
"""The engine stores longer lines in parts, each with a timestamp and details."""

BATCH_BYTES: Final = 320 << 10
"""The memory of the lines that are passed on together; each batch costs a call to the manager."""

_LINE_OBJECT_BYTES: Final = 200  # the memory of a `LogLine` beside its text
_STEP_BYTES: Final = 8 << 10  # parsed before the size of the batch is checked again


class LogReader:
    """Collects the bytes of one container's log and returns complete lines."""

    def __init__(self, task_id: TaskId, *, has_terminal: bool, has_details: bool = False) -> None:
        """Start a log; with a terminal there is one stream, without frames."""
        self._task_id = task_id
        self._has_terminal = has_terminal
        self._has_details = has_details
        self._rest = b""
        self._timestamp = Timestamp(0)  # of the latest line

    def batches(self, data: bytes) -> Iterator[list[LogLine]]:
        """Add bytes as `feed` does, and make only a batch of lines at a time.

        That bounds the memory: as objects, short lines take many times the size of their text.
        """
        lines: list[LogLine] = []
        size = 0
        for start in range(0, len(data), _STEP_BYTES):
            lines += self.feed(data[start : start + _STEP_BYTES])
            size += _STEP_BYTES
            if lines and size + len(lines) * _LINE_OBJECT_BYTES >= BATCH_BYTES:
                yield lines
                lines = []
                size = 0
        if lines:
            yield lines

    def feed(self, data: bytes) -> Iterator[LogLine]:
        """Add bytes and iterate over the lines that they complete."""
        self._rest += data
        return self._lines() if self._has_terminal else self._frames()

    def rest(self) -> Iterator[LogLine]:
        """Iterate over what remains when the log ends."""
        if self._has_terminal and self._rest:
            for part in self._parts(self._rest):
                yield self._line(STDOUT, part)
        self._rest = b""

    def _lines(self) -> Iterator[LogLine]:
        *lines, self._rest = self._rest.split(b"\n")
        for line in lines:
            for part in self._parts(line + b"\n"):
                yield self._line(STDOUT, part)
        if len(self._rest) > MAX_LINE_BYTES:
            *parts, self._rest = self._parts(self._rest)
            if not parts:
                parts = [self._rest]
                self._rest = b""
            for part in parts:
                yield self._line(STDOUT, part)

    def _parts(self, line: bytes) -> list[bytes]:
        """Split a line where the engine did, which a terminal's log does not show otherwise."""
        parts = []
        while len(line) > PART_BYTES:
            match = _TIMESTAMP.match(line)
            if match is None:
                break
            begin = line.find(b" ", match.end()) + 1 if self._has_details else match.end()
            end = begin + PART_BYTES
            if not _TIMESTAMP.match(line, end):
                # A part grows where json-file replaces bytes, as those of a character at its end.
                end = line.find(match.group(), end)
            if end < 0:
                break
            parts.append(line[:end])
            line = line[end:]
        return [*parts, line]

    def _frames(self) -> Iterator[LogLine]:
        frames, self._rest = split_frames(self._rest)
        lines = []
        # Most lines begin as the one before: in the same second, with nine digits, without details.
        end = b"Z  " if self._has_details else b"Z "
        text_at = _FRACTION_END + len(end)
        task_id = self._task_id
        second = b""
        second_ns = 0
        for stream, content in frames:
            fraction = content[_FRACTION_AT:_FRACTION_END]
            if (
                content[:_FRACTION_AT] == second
                and content[_FRACTION_END:text_at] == end
                and fraction.isdigit()
            ):
                line = LogLine(
                    task_id=task_id,
                    stream=STDERR if stream == STDERR else STDOUT,
                    timestamp=Timestamp(second_ns + int(fraction)),
                    data=content[text_at:],
                )
            else:
                line = self._line(stream, content)
                second_ns = line.timestamp - line.timestamp % SECOND_NS
                second = content[: _FRACTION_AT - 1] + b"." if line.timestamp else b""
            lines.append(line)
        return iter(lines)

    def _line(self, stream: int, content: bytes) -> LogLine:
        match = _TIMESTAMP.match(content)
        details = ""
        if match is not None:
            second, fraction = match.groups()
            nanos = int(fraction.ljust(_FRACTION_DIGITS, b"0")) if fraction else 0
            self._timestamp = Timestamp(_second_ns(second) + nanos)
            content = content[match.end() :]
            if self._has_details:
                text, _, content = content.partition(b" ")
                details = text.decode("ascii", "replace")
        elif not self._has_terminal:
            self._timestamp = Timestamp(0)
        return LogLine(
            task_id=self._task_id,
            stream=STDERR if stream == STDERR else STDOUT,
            timestamp=self._timestamp,
            data=content,
            details=details,
        )


@lru_cache(maxsize=_CACHED_SECONDS)
def _second_ns(text: bytes) -> int:
    """Return the nanoseconds from 1970 to ``2026-12-21T18:05:59``; the engine writes UTC."""
    try:
        return int(datetime.fromisoformat(f"{text.decode()}Z").timestamp()) * SECOND_NS
    except ValueError:  # a container's own text, at which a long line was cut
        return 0
