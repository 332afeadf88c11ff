"""Sorts the lines of logs by time, in temporary files if they are many.

Servers send the lines of different tasks as they arrive, so a replaced task's may come last.
"""

from __future__ import annotations

import contextlib
import heapq
import tempfile
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import itemgetter
from typing import IO

import msgspec

from stack.engine.log_lines import LogLine

_RUN_BYTES = 32 << 20  # kept in memory
_LINE_BYTES = 300  # that a line takes beside its text
_BATCH_LINES = 100

_Timed = tuple[str, str, LogLine]
_TIME_AND_TASK = itemgetter(0, 1)


def in_order_of_time(batches: Iterable[list[LogLine]]) -> Iterator[list[LogLine]]:
    """Iterate over lines with timestamps, the oldest first; those of one task keep their order."""
    newest: dict[str, str] = {}  # by task; its clock may have been set back
    run: list[_Timed] = []
    runs: list[Iterator[_Timed]] = []
    size = 0
    with contextlib.ExitStack() as files:
        for lines in batches:
            for line in lines:
                time = newest[line.task_id] = max(line.timestamp, newest.get(line.task_id, ""))
                run.append((time, line.task_id, line))
                size += _LINE_BYTES + len(line.text)
            if size > _RUN_BYTES:
                run.sort(key=_TIME_AND_TASK)
                runs.append(_stored(run, files.enter_context(tempfile.TemporaryFile())))
                run, size = [], 0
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
