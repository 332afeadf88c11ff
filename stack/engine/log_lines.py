"""Parses a log stream of the API into lines, each with the task that printed it, and sorts them.

Servers send the lines of different tasks as they arrive, so the older lines of a replaced task may
come last. A log that does not fit into memory is sorted in temporary files.
"""

import contextlib
import heapq
import tempfile
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import islice
from operator import itemgetter
from typing import IO
from urllib.parse import parse_qsl

import msgspec

from stack.engine_api.log_frames import STDERR, STDOUT, split_frames
from stack.engine_api.well_known import (
    LOG_NAME_DETAIL,
    NODE_ID_LABEL,
    SERVICE_ID_LABEL,
    TASK_ID_LABEL,
)

_RUN_BYTES = 32 * 1024 * 1024
"""So much of a log is sorted in memory at a time, and then written to a file as a sorted run."""

_LINE_BYTES = 300
"""About the memory that a line takes in addition to its text."""

_CACHED_TASKS = 256
"""All lines of a task have the same details, which are parsed once for so many tasks."""
_BATCH_LINES = 100

_TIME_AND_TASK = itemgetter(0, 1)


class LogLine(msgspec.Struct, frozen=True, gc=False):
    """A line that a task printed, with its end of line.

    `timestamp` is "" if none was requested, and `name` if the server has not named task and node.
    """

    node_id: str
    service_id: str
    task_id: str
    timestamp: str
    text: bytes
    is_error: bool
    is_remark: bool = False  # of ``stack`` itself, such as how the container has ended
    name: str = ""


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
            node, service, task, name = _origin(first)
            lines.append(LogLine(node, service, task, timestamp, text, stream == STDERR, name=name))
        if lines:
            yield lines


@lru_cache(maxsize=_CACHED_TASKS)
def _origin(details: bytes) -> tuple[str, str, str, str]:
    """Return the IDs of the node, the service and the task, and the `LogLine.name`."""
    found = dict(parse_qsl(details.decode(errors="replace"), separator=","))
    node = found.get(NODE_ID_LABEL, "")
    service = found.get(SERVICE_ID_LABEL, "")
    return node, service, found.get(TASK_ID_LABEL, ""), found.get(LOG_NAME_DETAIL, "")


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


_Timed = tuple[str, str, LogLine]
"""The time to sort by, the task's ID, and the line; a plain tuple, as there may be millions."""


def in_order_of_time(batches: Iterable[list[LogLine]]) -> Iterator[list[LogLine]]:
    """Iterate over lines with timestamps, the oldest first; those of one task keep their order."""
    newest: dict[str, str] = {}  # by task; its clock may have been set back
    run: list[_Timed] = []
    runs: list[Iterator[_Timed]] = []
    size = 0
    with contextlib.ExitStack() as files:
        for lines in batches:
            for line in lines:
                time = max(line.timestamp, newest.get(line.task_id, ""))
                newest[line.task_id] = time
                run.append((time, line.task_id, line))
                size += _LINE_BYTES + len(line.text)
            if size > _RUN_BYTES:
                run.sort(key=_TIME_AND_TASK)
                runs.append(_stored(run, files.enter_context(tempfile.TemporaryFile())))
                run = []
                size = 0
        run.sort(key=_TIME_AND_TASK)
        merged = heapq.merge(*runs, run, key=_TIME_AND_TASK)
        while some := [line for _, _, line in islice(merged, _BATCH_LINES)]:
            yield some


def _stored(run: list[_Timed], file: IO[bytes]) -> Iterator[_Timed]:
    """Write lines to a file now, and return an iterator that reads them back."""
    batches = (run[at : at + _BATCH_LINES] for at in range(0, len(run), _BATCH_LINES))
    sizes = [file.write(msgspec.msgpack.encode(batch)) for batch in batches]
    file.seek(0)
    decode = msgspec.msgpack.Decoder(list[_Timed]).decode
    return (one for size in sizes for one in decode(file.read(size)))
