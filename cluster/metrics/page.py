"""Gathers the values of one scrape, which prometheus-client writes in Prometheus's text format.

The library is imported at the first scrape, as many nodes are never scraped.

Users' dashboards query metrics by name. So values go into the library's metric families, which add
no `_created` series. Some gauges end in `_total`, which promtool remarks on, because those names
are Docker's.
"""

from typing import Final, Literal, NamedTuple

lazy from prometheus_client import core, generate_latest

from cluster.metrics.histogram import Histogram
from cluster.model.messages.loop_times import Durations

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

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
    """The values of one scrape, by metric; a collector in the library's terms."""

    def __init__(self) -> None:
        self._values: dict[Metric, core.CounterMetricFamily | core.GaugeMetricFamily] = {}
        self._histograms: dict[Metric, core.HistogramMetricFamily] = {}

    def add(self, metric: Metric, value: float, *labels: str) -> None:
        """Add a value.

        Args:
            metric: a counter or gauge.
            value: in the metric's unit.
            labels: the values of its labels, in their order; any text.
        """
        assert len(labels) == len(metric.labels)
        if metric not in self._values:
            is_counter = metric.kind == "counter"
            family = core.CounterMetricFamily if is_counter else core.GaugeMetricFamily
            self._values[metric] = family(metric.name, metric.text, labels=metric.labels)
        # The name of a device need not be UTF-8, and the library would then write no page at all.
        encodable = [label.encode(errors="replace").decode() for label in labels]
        self._values[metric].add_metric(encodable, value)

    def add_histogram(self, metric: Metric, histogram: Histogram | Durations, *labels: str) -> None:
        """Add the buckets, the sum and the count of a histogram."""
        empty = core.HistogramMetricFamily(metric.name, metric.text, labels=metric.labels)
        bounds = [*map(str, histogram.bounds), "+Inf"]
        buckets = list(zip(bounds, histogram.cumulative(), strict=True))
        self._histograms.setdefault(metric, empty).add_metric(labels, buckets, histogram.total_s)

    def collect(self) -> list[core.Metric]:
        """Return the metrics that have values."""
        return [*self._values.values(), *self._histograms.values()]

    def text(self) -> bytes:
        """Return the page; two pages without a metric in common can be joined."""
        return generate_latest(self)
