"""The results of `scripts/bench/wide` as text: a line for each, their growth, and the worst gaps."""

import dataclasses
import itertools
import statistics
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from tools.bench.wide.site import Sample

WORST_GAPS = 10
SPREAD = 1.1
"""The inputs have random sizes, so ten times the files need not be just ten times the bytes."""

GROWING_FIGURES = ("time_s", "laptop_cpu_s", "servers_cpu_s", "client_mib", "traffic_kb")
HEADER = (
    f"{'':42}{'time':>7}{'round':>7}{'CPU s of':>16}{'peak MiB of':>16}{'kB on':>9}\n"
    f"{'case':14}{'size':16}{'access':12}{'s':>7}{'trips':>7}{'laptop':>8}{'servers':>8}"
    f"{'client':>8}{'daemon':>8}{'the link':>9}"
)


@dataclass(frozen=True)
class Result:
    """The medians of one case at one size and with one access."""

    case: str
    size: int
    unit: str
    access: str
    ours: Sample
    peer: Sample | None


def median_of(samples: Sequence[Sample]) -> Sample:
    """Return the median of each figure."""
    columns = zip(*map(dataclasses.astuple, samples), strict=True)
    return Sample(*map(statistics.median, columns))


def lines_of(result: Result) -> Iterator[str]:
    """Yield the line of a result below `HEADER`, and that of its peer."""
    size = f"{result.size:,} {result.unit}"
    yield f"{result.case:14}{size:16}{result.access:12}{_figures(result.ours)}"
    if result.peer:
        ratio = result.ours.time_s / result.peer.time_s
        yield f"{'':30}{'  its peer':12}{_figures(result.peer)}   ours takes {ratio:.2f} times as long"


def faster_than_input(results: Sequence[Result]) -> Iterator[str]:
    """Yield a line for each figure that grows by a greater factor than the size."""
    for small, large in _pairs(results):
        for name in GROWING_FIGURES:
            before = getattr(small.ours, name)
            after = getattr(large.ours, name)
            if after * small.size > before * large.size * SPREAD:
                yield f"{_title(large)}: {name} from {before:.2f} to {after:.2f}"


def more_round_trips(results: Sequence[Result]) -> Iterator[str]:
    """Yield a line for each case whose round trips grow with the size.

    One more is no growth, as a keep-alive of ssh may fall into any command.
    """
    for small, large in _pairs(results):
        before = small.ours.round_trips
        after = large.ours.round_trips
        if after > before + 1:
            yield f"{_title(large)}: from {before:.0f} to {after:.0f}"


def worst_gaps(results: Sequence[Result]) -> Iterator[str]:
    """Yield the cases that are slower than their peers, each once and the slowest first."""
    gaps = [(one.ours.time_s / one.peer.time_s, one, one.peer) for one in results if one.peer]
    named = set()
    for ratio, result, peer in sorted(gaps, key=lambda gap: -gap[0]):
        if ratio > 1 and result.case not in named and len(named) < WORST_GAPS:
            named.add(result.case)
            times = f"{result.ours.time_s:.2f} s against {peer.time_s:.2f} s"
            yield f"{_title(result)}: {ratio:.1f} times, {times}"


def _pairs(results: Sequence[Result]) -> Iterator[tuple[Result, Result]]:
    """Yield each result with that of the same case and access at the next size."""
    ordered = sorted(results, key=lambda result: (result.case, result.access, result.size))
    for small, large in itertools.pairwise(ordered):
        if (small.case, small.access) == (large.case, large.access):
            yield small, large


def _title(result: Result) -> str:
    return f"{result.case}, {result.size:,} {result.unit}, {result.access}"


def _figures(sample: Sample) -> str:
    return (
        f"{sample.time_s:7.2f}{sample.round_trips:7.0f}{sample.laptop_cpu_s:8.2f}"
        f"{sample.servers_cpu_s:8.2f}{sample.client_mib:8.0f}{sample.daemon_mib:8.0f}"
        f"{sample.traffic_kb:9.0f}"
    )
