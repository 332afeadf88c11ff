"""Writes one response to a scrape, in Prometheus's text format 0.0.4.

Format: https://prometheus.io/docs/instrumenting/exposition_formats/
"""

import functools
from typing import Final, Literal, NamedTuple

from cluster.metrics.histogram import Histogram
from cluster.model.messages.loop_times import Durations

_CACHED_LABEL_SETS: Final = 64  # a container has the same labels in twenty metrics

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

_ESCAPED: Final = str.maketrans({"\\": r"\\", "\n": r"\n", '"': r"\""})

Kind = Literal["counter", "gauge", "histogram"]


class Metric(NamedTuple):
    """A metric: its name, kind and labels, and what it means in one line of plain words."""

    name: str
    kind: Kind
    text: str
    labels: tuple[str, ...] = ()


def counter(name: str, text: str, *labels: str) -> Metric:
    """Declare a counter."""
    return Metric(name, "counter", text, labels)


def gauge(name: str, text: str, *labels: str) -> Metric:
    """Declare a gauge."""
    return Metric(name, "gauge", text, labels)


def histogram(name: str, text: str, *labels: str) -> Metric:
    """Declare a histogram."""
    return Metric(name, "histogram", text, labels)


class MetricsPage:
    """The values of one scrape, by metric."""

    def __init__(self) -> None:
        self._lines: dict[Metric, list[str]] = {}

    def add(self, metric: Metric, value: float, *labels: str) -> None:
        """Add a value.

        Args:
            metric: a counter or gauge.
            value: in the metric's unit.
            labels: the values of its labels, in their order; any text.
        """
        line = f"{metric.name}{_braces(metric.labels, labels)} {_number(value)}"
        self._lines.setdefault(metric, []).append(line)

    def add_histogram(self, metric: Metric, histogram: Histogram | Durations, *labels: str) -> None:
        """Add the buckets, the sum and the count of a histogram."""
        lines = self._lines.setdefault(metric, [])
        counts = histogram.cumulative()
        names = (*metric.labels, "le")
        for bound, count in zip((*histogram.bounds, "+Inf"), counts, strict=True):
            lines.append(f"{metric.name}_bucket{_braces(names, (*labels, str(bound)))} {count}")
        braces = _braces(metric.labels, labels)
        lines.append(f"{metric.name}_sum{braces} {_number(histogram.total_s)}")
        lines.append(f"{metric.name}_count{braces} {counts[-1]}")

    def text(self) -> bytes:
        """Return the page; two pages without a metric in common can be joined."""
        lines = []
        for metric, samples in self._lines.items():
            lines.append(f"# HELP {metric.name} {metric.text}")
            lines.append(f"# TYPE {metric.name} {metric.kind}")
            lines += samples
        return "".join(f"{line}\n" for line in lines).encode(errors="replace")


@functools.lru_cache(maxsize=_CACHED_LABEL_SETS)
def _braces(names: tuple[str, ...], values: tuple[str, ...]) -> str:
    if not names:
        assert not values
        return ""
    pairs = zip(names, values, strict=True)
    return "{" + ",".join(f'{name}="{value.translate(_ESCAPED)}"' for name, value in pairs) + "}"


def _number(value: float) -> str:
    return str(int(value)) if value == int(value) else repr(float(value))
