"""Selects and decodes the entries that the engine's json-file driver has written.

An entry is a line of JSON with a line of the log, or with 16 KiB of a longer one. Each stage here
takes blocks of whole entries, and judges a block by its bytes where it can, because decoding is
much slower than searching. A stage yields an empty block for one that it drops, so that its caller
regains control after a bounded amount of work.

This module matches text of the Docker Engine.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import msgspec

from cluster.api.convert.objects import rfc3339_fixed
from cluster.engine.log_reader import PART_BYTES
from cluster.features.logs.convert import LATEST
from cluster.features.logs.node.files import LONGEST_ENTRY_BYTES, LogFile, blocks_of, last_bytes
from cluster.features.logs.steps import LineQuery
from cluster.model.messages.logs import ALL_LINES
from stack.engine_api.log_frames import STDERR, STDOUT
from stack.engine_api.log_search import Line, Needle, TextFilter

_ENTRY_START: Final = b'{"log":"'
_ESCAPE_IN_JSON: Final = b"\\u001b"
_MAY_BE_ESCAPED: Final = re.compile("[\x00-\x1f\x7f<>&\u2028\u2029\ufffd]")
_SECONDS_END: Final = len("2026-12-21T18:05:59")
_FULL_TIME: Final = len("2026-12-21T18:05:59.123456789Z")
_PROBE_BYTES: Final = PART_BYTES // 2  # a part of a long line covers one such stretch entirely


class _Entry(msgspec.Struct, gc=False):
    stream: str
    time: str
    log: str = ""


_decoder = msgspec.json.Decoder(_Entry)


def selected(
    files: list[LogFile], query: LineQuery, on_damage: Callable[[], None] = lambda: None
) -> Iterator[bytes]:
    """Yield the entries of a log that a query asks for; `on_damage` is as for `blocks_of`.

    With a tail the files are read twice, first to count, so that no lines pile up in memory.
    """
    if query.tail == ALL_LINES:
        yield from _fitting(files, query, on_damage)
        return
    if not query.text and query.until is None:
        files = last_bytes(files, query.tail * LONGEST_ENTRY_BYTES)
    surplus = -query.tail
    for block in _fitting(files, query, on_damage):
        surplus += block.count(b"\n")
        yield b""
    for block in _fitting(files, query, on_damage):
        count = block.count(b"\n")
        yield b"" if surplus >= count else block.split(b"\n", max(0, surplus))[-1]
        surplus -= count


def decoded(block: bytes) -> list[Line]:
    """Return the lines of a block, without those that are damaged."""
    return [
        Line(_full_time(entry.time), STDERR if entry.stream == "stderr" else STDOUT, entry.log)
        for entry in _entries(block)
    ]


def _fitting(
    files: list[LogFile], query: LineQuery, on_damage: Callable[[], None]
) -> Iterator[bytes]:
    blocks = blocks_of(files, on_damage)
    if query.text:
        blocks = _containing(blocks, query.needle)
    if query.since or query.until is not None:
        until = LATEST if query.until is None else query.until
        blocks = _between(blocks, rfc3339_fixed(query.since), rfc3339_fixed(until))
    return blocks


def _between(blocks: Iterable[bytes], since: str, until: str) -> Iterator[bytes]:
    """Keep the entries of a range of time; the first and the last one decide for most blocks."""
    for block in blocks:
        first = _time(block[: block.find(b"\n")])
        last = _time(block[block.rfind(b"\n", 0, -1) + 1 :])
        is_in_order = "" < first <= last
        if is_in_order and (last < since or first > until):
            yield b""
        elif is_in_order and since <= first and last <= until:
            yield block
        else:
            yield b"".join(line for line in _lines(block) if since <= _time(line) <= until)


def _containing(blocks: Iterable[bytes], needle: Needle) -> Iterator[bytes]:
    """Keep the entries of the lines that contain a text."""
    longest = max(_MAY_BE_ESCAPED.split(needle.text), key=len)
    in_json = longest.replace("\\", "\\\\").replace('"', '\\"').encode()
    parts: TextFilter[bytes] = TextFilter(needle)
    for block in blocks:
        found = []
        if parts.is_within_line or _may_have_parts(block):
            for line in _lines(block):
                if entry := _entry(line):
                    found += parts.feed(entry.stream, entry.log.encode(), line)
        elif needle.ignores_case or _ESCAPE_IN_JSON in block:  # its bytes do not tell
            if needle.is_in("\n".join([entry.log for entry in _entries(block)])):
                found = _matching(_lines(block), needle)
        else:
            found = _matching(_lines_with(block, in_json), needle)
        yield b"".join(found)


def _matching(lines: Iterable[bytes], needle: Needle) -> list[bytes]:
    entries = ((line, _entry(line)) for line in lines)
    return [line for line, entry in entries if entry and needle.is_in(entry.log)]


def _may_have_parts(block: bytes) -> bool:
    """Whether a block has an entry that is long enough to be a part of a line."""
    starts = range(0, len(block), _PROBE_BYTES)
    return any(block.find(b"\n", start, start + _PROBE_BYTES) < 0 for start in starts)


def _lines_with(block: bytes, needle: bytes) -> Iterator[bytes]:
    end = 0
    while end < len(block):
        at = block.find(needle, end)
        if at < 0:
            return
        end = block.index(b"\n", at) + 1
        yield block[block.rfind(b"\n", 0, at) + 1 : end]


def _lines(block: bytes) -> list[bytes]:
    return [line + b"\n" for line in block.split(b"\n")[:-1]]


def _time(line: bytes) -> str:
    """Return the time of an entry, "" if it is damaged."""
    entry = _entry(line)
    return "" if entry is None else _full_time(entry.time)


def _entries(block: bytes) -> list[_Entry]:
    """Decode the entries of a block, without those that are damaged."""
    try:
        return _decoder.decode_lines(block)
    except msgspec.DecodeError, UnicodeError:
        return list(filter(None, map(_entry, block.split(b"\n"))))


def _entry(line: bytes) -> _Entry | None:
    """Decode an entry, also one that follows zeros or half an entry without a line feed."""
    for start in (0, max(0, line.rfind(_ENTRY_START))):
        try:
            return _decoder.decode(line[start:])
        except msgspec.DecodeError, UnicodeError:
            continue
    return None


def _full_time(time: str) -> str:
    """Put back the zeros that the engine has cut from the end of a time."""
    if len(time) == _FULL_TIME:
        return time
    return f"{time[:_SECONDS_END]}.{time[_SECONDS_END + 1 : -1]:0<9}Z"
