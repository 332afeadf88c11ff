"""The metrics that a module of `cluster.metrics` declares."""

from types import ModuleType

from cluster.metrics.page import Metric


def declared_metrics(module: ModuleType) -> list[Metric]:
    """Return them in order, with those in tables."""
    found: list[Metric] = []
    for value in vars(module).values():
        if isinstance(value, Metric):
            found.append(value)
        elif isinstance(value, dict):
            found += [one for one in value.values() if isinstance(one, Metric)]
    return found
