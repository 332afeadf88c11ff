"""Parses a log stream of the API into lines, with the task that printed each."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from urllib.parse import parse_qsl

import msgspec

from stack.engine_api.log_frames import STDERR, STDOUT, split_frames
from stack.engine_api.well_known import NODE_ID_LABEL, SERVICE_ID_LABEL, TASK_ID_LABEL


class LogLine(msgspec.Struct, frozen=True, gc=False):
    """A line that a task printed, with its end of line.

    `timestamp` is "" if none was requested.
    """

    node_id: str
    service_id: str
    task_id: str
    timestamp: str
    text: bytes
    is_error: bool


def log_lines(
    chunks: Iterable[bytes], *, framed: bool, timestamps: bool
) -> Iterator[list[LogLine]]:
    """Iterate over a log that was requested with details, as many lines at a time as have arrived.

    Lines come in frames, but not those of a terminal. They have timestamps if these were requested.
    """
    for arrived in _frames(chunks) if framed else _plain(chunks):
        lines = []
        timestamp = ""
        for stream, content in arrived:
            first, _, text = content.partition(b" ")
            if timestamps:
                timestamp = first.decode(errors="replace")
                first, _, text = text.partition(b" ")
            lines.append(LogLine(*_ids(first), timestamp, text, stream == STDERR))
        if lines:
            yield lines


@lru_cache(maxsize=256)  # the lines of a task share them
def _ids(details: bytes) -> tuple[str, str, str]:
    """Return the IDs of the node, the service and the task."""
    found = dict(parse_qsl(details.decode(errors="replace"), separator=","))
    node, service = found.get(NODE_ID_LABEL, ""), found.get(SERVICE_ID_LABEL, "")
    return node, service, found.get(TASK_ID_LABEL, "")


def _frames(chunks: Iterable[bytes]) -> Iterator[list[tuple[int, bytes]]]:
    rest = b""
    for chunk in chunks:
        frames, rest = split_frames(rest + chunk)
        yield frames


def _plain(chunks: Iterable[bytes]) -> Iterator[list[tuple[int, bytes]]]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        yield [(STDOUT, line + b"\n") for line in lines]
    if rest:
        yield [(STDOUT, rest)]
