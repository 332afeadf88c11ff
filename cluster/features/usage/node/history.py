"""Keeps the CPU, memory and network use of a node and its tasks for a day, in bounded memory; pure.

There is a series for the node, for each task, and for the tasks of each service together. It takes
15 KB: a value for every 15 s of the last hour and one for every 2 minutes of the last day. All
nodes begin a step at a multiple of its length since 1970, so the leader can add up their series.

A *place* is the number of a step since 1970. Values are kept in ring buffers, by place.
"""

import heapq
import math
from array import array
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

from cluster.model.messages.usage import (
    LONG_HISTORY_S,
    LONG_STEP_S,
    SERIES_MEMBERS,
    SHORT_HISTORY_S,
    STEP_S,
    NodeUsage,
    TaskUsage,
    UsageSample,
    UsageSeries,
    UsageTimes,
)

_STEPS: Final = SHORT_HISTORY_S // STEP_S
_LONG_STEPS: Final = LONG_HISTORY_S // LONG_STEP_S
_STEPS_PER_LONG: Final = LONG_STEP_S // STEP_S
MAX_SERIES: Final = 500
"""At most 8 MB; the series that ended first make room for new ones."""

Values = tuple[float, float, float, float]
"""CPU in cores, memory in bytes, received and sent bytes per second."""

_NOTHING: Final[Values] = (math.nan, math.nan, math.nan, math.nan)
_WIDTH: Final = len(_NOTHING)
_DIGITS: Final = 4  # after the point; further ones are noise of the 32-bit numbers


class StoredSeries(NamedTuple):
    """The buffers of a series, and the newest place with a value."""

    steps: bytes
    long_steps: bytes
    last: int


class StoredHistory(NamedTuple):
    """A copy of a history: the places in its two rings, and its series."""

    steps: bytes
    long_steps: bytes
    series: Mapping[str, StoredSeries]


class UsageHistory:
    """The series of a node, by the ID of the node, of a service or of a task."""

    def __init__(self) -> None:
        self._series: dict[str, _Series] = {}
        self._steps = _Ring(_STEPS)
        self._long_steps = _Ring(_LONG_STEPS)

    @classmethod
    def of(cls, stored: StoredHistory) -> UsageHistory:
        """Return the history of which `stored` is a copy.

        Raises:
            ValueError: its buffers have other sizes.
        """
        history = cls()
        history._steps.fill(stored.steps)
        history._long_steps.fill(stored.long_steps)
        for key, copy in stored.series.items():
            series = _Series()
            series.steps.fill(copy.steps)
            series.long_steps.fill(copy.long_steps)
            series.last = copy.last
            history._series[key] = series
        return history

    def stored(self) -> StoredHistory:
        """Return a copy that later records do not change."""
        series = {
            key: StoredSeries(bytes(one.steps), bytes(one.long_steps), one.last)
            for key, one in self._series.items()
        }
        return StoredHistory(bytes(self._steps), bytes(self._long_steps), series)

    def record(self, node_id: str, sample: UsageSample) -> None:
        """Store what was used in the step that ends nearest to the sample's time."""
        place = round(sample.at / STEP_S) - 1
        long_place = place // _STEPS_PER_LONG
        self._steps.mark(place)
        self._long_steps.mark(long_place)
        same_long = [
            step for step in range(long_place * _STEPS_PER_LONG, place + 1) if self._steps.has(step)
        ]
        values = _values(node_id, sample)
        self._make_room(values)
        for key in values:
            if key not in self._series and len(self._series) < MAX_SERIES:
                self._series[key] = _Series()
        for key, series in self._series.items():
            series.steps.put(place, values.get(key, _NOTHING))
            series.long_steps.put(long_place, series.steps.mean(same_long))
            if key in values:
                series.last = place
        oldest = place - _LONG_STEPS * _STEPS_PER_LONG
        for key in [key for key, series in self._series.items() if series.last < oldest]:
            del self._series[key]

    def select(self, key: str, times: UsageTimes) -> UsageSeries | None:
        """Return a series if it exists, with a value or None for each of the times."""
        if (series := self._series.get(key)) is None:
            return None
        is_long = times.step_s % LONG_STEP_S == 0
        ring = self._long_steps if is_long else self._steps
        step_s = LONG_STEP_S if is_long else STEP_S
        width = max(1, times.step_s // step_s)
        first = times.start // step_s
        groups = [
            [place for place in range(begin, begin + width) if ring.has(place)]
            for begin in range(first, first + width * times.count, width)
        ]
        values = series.long_steps if is_long else series.steps
        means = [values.mean(group) for group in groups]
        columns = {
            member: tuple(
                None if math.isnan(mean[at]) else round(mean[at], _DIGITS) for mean in means
            )
            for at, member in enumerate(SERIES_MEMBERS)
        }
        return UsageSeries(id=key, **columns)

    def _make_room(self, present: Collection[str]) -> None:
        """Remove series that have ended, if those of what runs now need their place."""
        ended = [key for key in self._series if key not in present]
        excess = len(ended) + len(present) - MAX_SERIES
        for key in heapq.nsmallest(excess, ended, key=lambda key: self._series[key].last):
            del self._series[key]


class _Buffer:
    """A fixed number of numbers, which can be copied to and from bytes."""

    _numbers: array[Any]

    def __bytes__(self) -> bytes:
        return self._numbers.tobytes()

    def fill(self, content: bytes) -> None:
        numbers = array(self._numbers.typecode, content)
        if len(numbers) != len(self._numbers):
            raise ValueError(f"{len(numbers)} numbers instead of {len(self._numbers)}")
        self._numbers = numbers


class _Ring(_Buffer):
    """Says which places of a ring hold values, and which have been overwritten or skipped."""

    def __init__(self, size: int) -> None:
        self._numbers = array("q", [-1]) * size

    def mark(self, place: int) -> None:
        self._numbers[place % len(self._numbers)] = place

    def has(self, place: int) -> bool:
        return bool(self._numbers[place % len(self._numbers)] == place)


class _Values(_Buffer):
    """The values of one series in a ring."""

    def __init__(self, size: int) -> None:
        self._numbers = array("f", [math.nan]) * (size * _WIDTH)

    def put(self, place: int, values: Values) -> None:
        begin = place * _WIDTH % len(self._numbers)
        self._numbers[begin : begin + _WIDTH] = array("f", values)

    def mean(self, places: Sequence[int]) -> Values:
        """Return the mean over places; a missing value counts as 0, unless all are missing.

        So a task that moves within a long step does not count twice in the sum of two nodes.
        """
        found = []
        for place in places:
            begin = place * _WIDTH % len(self._numbers)
            if not math.isnan(self._numbers[begin]):
                found.append(self._numbers[begin : begin + _WIDTH])
        if not found:
            return _NOTHING
        cpu, memory, received, sent = (
            sum(column) / len(places) for column in zip(*found, strict=True)
        )
        return cpu, memory, received, sent


class _Series:
    def __init__(self) -> None:
        self.steps = _Values(_STEPS)
        self.long_steps = _Values(_LONG_STEPS)
        self.last = 0  # the newest place with a value


def _values(node_id: str, sample: UsageSample) -> dict[str, Values]:
    """Return the node's values first, then those of services and tasks."""
    values = {node_id: _values_of(sample.node)}
    tasks: dict[str, Values] = {task.task_id: _values_of(task) for task in sample.tasks}
    for task in sample.tasks:
        cpu, memory, received, sent = values.get(task.service_id, (0.0, 0.0, 0.0, 0.0))
        values[task.service_id] = (
            cpu + task.cpu_cores,
            memory + task.memory_bytes,
            received + task.received_bytes_per_s,
            sent + task.sent_bytes_per_s,
        )
    return values | tasks


def _values_of(usage: NodeUsage | TaskUsage) -> Values:
    return usage.cpu_cores, usage.memory_bytes, usage.received_bytes_per_s, usage.sent_bytes_per_s
