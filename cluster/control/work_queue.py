"""Queues what `controller` has to reconcile, such as the ID of a service, each at most once."""

import heapq
import itertools
from collections import OrderedDict

from cluster.model.units import Timestamp


class WorkQueue[K]:
    """A de-duplicated queue: keys due now in order of arrival, others ordered by time.

    Adding a key that is scheduled for later makes it due now. A new time replaces the earlier one.
    """

    def __init__(self) -> None:
        self._due: OrderedDict[K, None] = OrderedDict()
        self._later: dict[K, Timestamp] = {}
        self._heap: list[tuple[Timestamp, int, K]] = []
        self._counter = itertools.count()  # keeps the heap from comparing keys

    def add(self, key: K) -> None:
        """Make a key due now."""
        self._later.pop(key, None)
        self._due[key] = None

    def put_back(self, key: K) -> None:
        """Make a key that was just removed the next one again."""
        self._due[key] = None
        self._due.move_to_end(key, last=False)

    def add_at(self, key: K, when: Timestamp) -> None:
        """Schedule a key for `when`, unless it is due already."""
        if key in self._due or self._later.get(key) == when:
            return
        self._later[key] = when
        heapq.heappush(self._heap, (when, next(self._counter), key))

    def pop(self, now: Timestamp) -> K | None:
        """Remove and return the next key that is due at `now`, None if there is none."""
        while self._heap and self._heap[0][0] <= now:
            when, _, key = heapq.heappop(self._heap)
            if self._later.get(key) == when:
                self.add(key)
        return self._due.popitem(last=False)[0] if self._due else None

    def next_due(self) -> Timestamp | None:
        """Return when the next key is due: 0 for now, None for never."""
        if self._due:
            return Timestamp(0)
        while self._heap and self._later.get(self._heap[0][2]) != self._heap[0][0]:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None
