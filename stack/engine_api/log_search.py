"""Defines the response of ``GET /stackyard/logs``, and finds a text in lines that come in parts.

The response has one `SearchPart` on each line. Parts of different containers come in any order, and
those of one container in the order of its log.
"""

from collections import deque
from collections.abc import Hashable
from typing import Final

import msgspec

MOST_TEXT_BYTES: Final = 1000
"""Limits the text to search for, which must be shorter than a part of a long line."""

HELD_PARTS: Final = 64
"""So many parts of 16 KiB wait for a match later in their line; earlier parts are left out."""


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


class TextFilter[T]:
    """Selects the lines that contain a text, with all their parts."""

    def __init__(self, text: str) -> None:
        self._text = text.encode()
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
        before = held[-1][0][-len(self._text) :] if held else b""
        held.append((data, item))
        if stream not in self._matched and self._text not in before + data:
            if not is_last:
                self._held[stream] = held
            return []
        if is_last:
            self._matched.discard(stream)
        else:
            self._matched.add(stream)
        return [part for _, part in held]
