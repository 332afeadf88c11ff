"""How late the event loop of a daemon has run, in the form in which `stack-netd` reports it."""

import msgspec


class Durations(msgspec.Struct, frozen=True, kw_only=True):
    """A histogram: how many durations were within each bound, and at the end how many in all."""

    bounds: tuple[float, ...]
    counts: tuple[int, ...]
    total_s: float

    def cumulative(self) -> tuple[int, ...]:
        """Return the counts, as `cluster.metrics.histogram.Histogram` does."""
        return self.counts


class LoopTimes(msgspec.Struct, frozen=True, kw_only=True):
    """The `delays` of a loop's timer, and the part of each for which the loop was `busy`."""

    delays: Durations
    busy: Durations
