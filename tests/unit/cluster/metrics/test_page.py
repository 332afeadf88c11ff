"""Prometheus's text format, byte for byte."""

from cluster.metrics.histogram import Histogram
from cluster.metrics.page import Metric, MetricsPage

TASKS = Metric("tasks", "gauge", "Tasks by service.", ("service", "state"))


def test_values_are_grouped_by_metric() -> None:
    page = MetricsPage()
    page.add(TASKS, 2, "web", "running")
    page.add(Metric("up", "gauge", "Whether it runs."), True)
    page.add(TASKS, 0.5, "db", "running")
    assert page.text().decode() == (
        "# HELP tasks Tasks by service.\n"
        "# TYPE tasks gauge\n"
        'tasks{service="web",state="running"} 2.0\n'
        'tasks{service="db",state="running"} 0.5\n'
        "# HELP up Whether it runs.\n"
        "# TYPE up gauge\n"
        "up 1.0\n"
    )


def test_label_values_are_escaped() -> None:
    page = MetricsPage()
    page.add(TASKS, 1, 'a"} 9\nforged 1', "back\\slash \ud800")
    *_, line, end = page.text().decode().split("\n")
    assert (line, end) == (r'tasks{service="a\"} 9\nforged 1",state="back\\slash ?"} 1.0', "")


def test_a_histogram_counts_values_up_to_each_bound() -> None:
    times = Histogram((0.1, 1.0))
    for seconds in (0.1, 0.5, 0.5, 30.0):
        times.observe(seconds)
    page = MetricsPage()
    page.add_histogram(Metric("wait_seconds", "histogram", "Waits.", ("who",)), times, "me")
    assert page.text().decode().splitlines()[2:] == [
        'wait_seconds_bucket{le="0.1",who="me"} 1.0',
        'wait_seconds_bucket{le="1.0",who="me"} 3.0',
        'wait_seconds_bucket{le="+Inf",who="me"} 4.0',
        'wait_seconds_count{who="me"} 4.0',
        'wait_seconds_sum{who="me"} 31.1',
    ]
