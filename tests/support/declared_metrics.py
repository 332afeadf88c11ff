"""The metrics that a module of `cluster.metrics` declares."""

from types import ModuleType

from cluster.metrics import of_containers, of_leader, of_managers, of_nodes
from cluster.metrics.histogram import Histogram
from cluster.metrics.page import Metric, MetricsPage


def declared_metrics(module: ModuleType) -> list[Metric]:
    """Return them in order, with those in tables."""
    found: list[Metric] = []
    for value in vars(module).values():
        if isinstance(value, Metric):
            found.append(value)
        elif isinstance(value, dict):
            found += [one for one in value.values() if isinstance(one, Metric)]
    return found


def all_metrics() -> list[Metric]:
    """Return the metrics of all modules."""
    modules = (of_nodes, of_containers, of_managers, of_leader)
    return [metric for module in modules for metric in declared_metrics(module)]


def page_of_all_metrics() -> bytes:
    """Return a page with one value of each metric, whose labels need escaping."""
    page = MetricsPage()
    for metric in all_metrics():
        labels = ['a "b"\\\n'] * len(metric.labels)
        if metric.kind == "histogram":
            page.add_histogram(metric, Histogram(), *labels)
        else:
            page.add(metric, 1 << 40, *labels)
    return page.text()
