"""Defines the response of ``GET /stackyard/logs``, and finds a text in lines that come in parts.

The response has one `SearchPart` on each line. Parts of different containers come in any order, and
those of one container in the order of its log.
"""

import re
from collections import deque
from collections.abc import Hashable
from typing import Final, NamedTuple

import msgspec

MOST_TEXT_BYTES: Final = 1000
"""Limits the text to search for, which must be shorter than a part of a long line."""

HELD_PARTS: Final = 64
"""So many parts of 16 KiB wait for a match later in their line; earlier parts are left out."""

_ESCAPE_CODE: Final = re.compile(
    r"\x1b\[(?:[ -?]*+[@-~])?"  # a colour, or a move of the cursor
    r"|\x1b\](?:[^\x07\x1b\n]*+(?:\x07|\x1b\\))?"  # a title, or the address of a link
    r"|\x1b[PX^_](?:[^\x1b\n]*+\x1b\\)?"  # data for the terminal
    r"|\x1b[ -/]*+[0-~]?"
)
"""The codes of ECMA-48. Of a code without a proper end, this is only the beginning."""


class Line(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A line with its line ending, or a part of a line of more than 16 KiB.

    `time` is in UTC with nine decimals, so that times sort as text. `stream` is 1 for standard
    output and 2 for standard error. `data` has the bytes of a line that is not valid UTF-8.
    """

    time: str
    stream: int
    text: str
    data: bytes | None = None


class _Object(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", omit_defaults=True):
    """An object of the response; members that have their default value are left out."""


class Source(_Object, frozen=True, kw_only=True):
    """The container of some lines; `step` counts the task's `pre_start` steps from 1."""

    task_id: str = msgspec.field(name="TaskID")
    name: str  # of the task
    service: str
    service_id: str = msgspec.field(name="ServiceID")
    stack: str = ""
    step: int = 0
    is_removed: bool = False
    is_detached: bool = False  # it is that of ``stack run --detach``


class End(_Object, frozen=True, kw_only=True):
    """When and why a container ended; one that was removed while it ran has no exit code."""

    time: str
    exit_code: int | None = None
    reason: str = ""


class SearchPart(_Object, frozen=True, kw_only=True):
    """Lines or the end of one container, or without a `source` the last part of a node.

    That last part says how many containers the node has `searched`, whether lines matched or not.
    With an `error`, some or all of the node's logs are missing.
    """

    node_id: str = msgspec.field(default="", name="NodeID")
    node: str = ""
    source: Source | None = None
    lines: list[Line] = []
    end: End | None = None
    searched: int = 0
    error: str = ""


class Needle(NamedTuple):
    """A text to find in what a line shows, as ``log_text.js`` of the dashboard finds it.

    A text that has an escape character itself is compared with the line as it was printed.
    """

    text: str
    ignores_case: bool = False

    def is_in(self, printed: str) -> bool:
        """Whether the text is in what a container has printed."""
        shown = printed if "\x1b" in self.text else _ESCAPE_CODE.sub("", printed)
        if self.ignores_case:  # JavaScript has no `casefold`, and this does the same in both
            return self.text.lower().upper() in shown.lower().upper()
        return self.text in shown


class TextFilter[T]:
    """Selects the lines that contain a text, with all their parts."""

    def __init__(self, needle: Needle) -> None:
        self._needle = needle
        self._held: dict[Hashable, deque[tuple[bytes, T]]] = {}  # unfinished, without a match
        self._matched: set[Hashable] = set()  # unfinished, with a match

    @property
    def is_within_line(self) -> bool:
        """Whether a line has begun and not ended."""
        return bool(self._held or self._matched)

    def feed(self, stream: Hashable, data: bytes, item: T) -> list[T]:
        """Take the next part of a stream, and return the items of the parts that are selected."""
        is_last = data.endswith(b"\n")
        held = self._held.pop(stream, None) or deque(maxlen=HELD_PARTS)
        # A join may lie within the text, an escape code or a character.
        printed = (held[-1][0] + data if held else data).decode(errors="replace")
        held.append((data, item))
        if stream not in self._matched and not self._needle.is_in(printed):
            if not is_last:
                self._held[stream] = held
            return []
        if is_last:
            self._matched.discard(stream)
        else:
            self._matched.add(stream)
        return [part for _, part in held]
