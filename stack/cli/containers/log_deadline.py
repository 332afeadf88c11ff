"""Ends a followed log at a time without losing a line, for ``stack logs --follow --until``.

Docker's routes follow a log without an end, and the stream may lag far behind the container. So
the lines that have not arrived in time are taken from a second request, which does not follow.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from queue import Empty, Queue, ShutDown

from stack.cli.containers.log_selection import Batches
from stack.engine.log_lines import LogLine

_Arrival = list[LogLine] | Exception | None  # None is the end of the log


def followed_until(
    followed: Batches, left_s: float, read_whole: Callable[[], Batches]
) -> Iterator[list[LogLine]]:
    """Yield a followed log for `left_s`, and then the lines of `read_whole` that it has lacked.

    Both logs must have timestamps.
    """
    deadline_s = time.monotonic() + left_s
    arrivals: Queue[_Arrival] = Queue(maxsize=1)
    threading.Thread(target=_receive, args=(followed, arrivals), daemon=True).start()
    shown = _Progress()
    with suppress(Empty):
        while (left_s := deadline_s - time.monotonic()) > 0:
            arrival = arrivals.get(timeout=min(left_s, threading.TIMEOUT_MAX))
            if arrival is None:
                return
            if isinstance(arrival, Exception):
                raise arrival
            for line in arrival:
                shown.advance(line)
            yield arrival
    arrivals.shutdown()
    read_again = _Progress()
    for batch in read_whole():
        if lacking := [line for line in batch if read_again.advance(line) > shown.position(line)]:
            yield lacking


def _receive(log: Batches, arrivals: Queue[_Arrival]) -> None:
    with suppress(ShutDown):
        try:
            for batch in log:
                arrivals.put(batch)
        except Exception as error:  # noqa: BLE001 (the reader of the queue raises it)
            arrivals.put(error)
        else:
            arrivals.put(None)


class _Progress:
    """Knows how far each stream of each task has been read.

    A position is a timestamp and the number of lines with it, as the parts of a line share one.
    """

    def __init__(self) -> None:
        self._positions: dict[tuple[str, bool], tuple[str, int]] = {}

    def position(self, line: LogLine) -> tuple[str, int]:
        """Return the position of the stream that a line belongs to."""
        return self._positions.get((line.task_id, line.is_error), ("", 0))

    def advance(self, line: LogLine) -> tuple[str, int]:
        """Count a line, and return its position."""
        timestamp, count = self.position(line)
        position = (line.timestamp, count + 1 if line.timestamp == timestamp else 1)
        self._positions[line.task_id, line.is_error] = position
        return position
