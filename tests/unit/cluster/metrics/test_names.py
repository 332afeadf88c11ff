"""The names of all metrics are ones that Prometheus takes."""

import re

from tests.support.declared_metrics import all_metrics, page_of_all_metrics

METRICS = all_metrics()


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


def test_a_page_has_the_declared_names_and_types_and_no_others() -> None:
    """The library would append `_total` to the name of a counter that lacks it."""
    types = re.findall(r"(?m)^# TYPE (\w+) (\w+)$", page_of_all_metrics().decode())
    assert sorted(types) == sorted((metric.name, metric.kind) for metric in METRICS)
