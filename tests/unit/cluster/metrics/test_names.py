"""The names of all metrics are ones that Prometheus takes."""

import re

from cluster.metrics import of_containers, of_leader, of_managers, of_nodes
from tests.support.declared_metrics import declared_metrics

METRICS = [
    one
    for module in (of_nodes, of_containers, of_managers, of_leader)
    for one in declared_metrics(module)
]


def test_names_are_unique_and_valid() -> None:
    assert len({one.name for one in METRICS}) == len(METRICS) > 50
    for metric in METRICS:
        for name in (metric.name, *metric.labels):
            assert re.fullmatch(r"[a-z][a-z0-9_]*", name)
        assert "\n" not in metric.text


def test_names_follow_the_conventions_of_prometheus() -> None:
    """Prometheus's conventions; names of others are as they are."""
    for metric in METRICS:
        if metric.name.startswith("stackyard_"):
            assert metric.name.endswith("_total") == (metric.kind == "counter"), metric.name
            assert metric.kind != "histogram" or metric.name.endswith("_seconds")
