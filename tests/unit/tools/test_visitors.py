"""The rules by which `scripts/soak visitors` judges what it has written down."""

import json
from collections.abc import Collection

import pytest

from tools.visitors import rules, table
from tools.visitors.project import IMPORTED_ORDERS
from tools.visitors.records import Deployment, Reading, Record, Request, Span
from tools.visitors.reports import open_alerts, problems_of

OUTAGE = range(100, 300)


def record(failing: Collection[int] = (), kind: str = "read", **members) -> Record:
    """Return a record with a request in each of 400 seconds, which takes half of it."""
    requests = []
    for second in range(400):
        outcome = {"error": "status 502"} if second in failing else {"release": "1"}
        requests.append(Request(second, kind, second, second + 0.5, **outcome))
    members.setdefault("orders", list(IMPORTED_ORDERS))
    return Record(requests=requests, **members)


def violations(compose: Record, cluster: Record) -> list[str]:
    return list(rules.violations(compose, cluster))


def test_an_outage_may_exceed_that_of_compose_by_one_request_at_either_end():
    assert violations(record(OUTAGE), record(range(99, 301))) == []
    assert violations(record(OUTAGE), record(range(99, 302)))


def test_one_failure_is_too_many_where_compose_has_none():
    assert violations(record(), record([7])) == [
        "1 requests failed that were not under way, and 0 under Compose"
    ]


def test_only_a_request_that_was_open_at_a_signal_was_under_way():
    killed = record([6, 7, 8], signals=[Span(7.1, 7.2)])
    assert [request.number for request in rules.counted_failures(killed)] == [6, 8]


def test_requests_under_way_at_compose_excuse_none_of_the_cluster():
    assert violations(record([7], signals=[Span(7.1, 7.2)]), record([20]))


def test_failures_before_the_opening_do_not_count():
    assert violations(record(), record(range(20), opened_s=20)) == []
    assert violations(record(), record(range(21), opened_s=20))


def test_imported_and_acknowledged_orders_can_be_lost_but_not_refused_ones():
    failing = range(2, 400)
    cluster = record(failing, "write", orders=["first", "0"])
    assert violations(record(failing), cluster) == ["acknowledged writes are lost: last, 1"]


def test_a_site_that_does_not_recover_fails_on_either_side():
    assert violations(record(), record(orders=None)) == ["the site did not recover"]
    assert "nothing to compare" in violations(record(orders=None), record())[0]


@pytest.mark.parametrize(
    ("source", "began_s", "is_false"),
    [
        ("status", 109, False),
        ("status", 110, True),
        ("doctor", 294, True),
        ("doctor", 295, False),
        ("alerts", 249, False),
        ("alerts", 250, True),
    ],
)
def test_green_is_false_from_when_a_source_can_know_until_the_outage_ends(
    source, began_s, is_false
):
    cluster = record(OUTAGE, readings=[Reading(source, began_s, began_s + 5, ())])
    assert bool(violations(record(OUTAGE), cluster)) == is_false


def test_a_site_that_answers_some_requests_is_not_down():
    cluster = record(OUTAGE[::2], readings=[Reading("status", 200, 200, ())])
    assert rules.false_greens(cluster, "status") == []


def test_pages_without_the_database_do_not_hide_an_outage():
    requests = sorted(record(OUTAGE).requests + record(kind="page").requests)
    assert list(rules.outages(requests)) == [Span(100, 299)]


def test_a_report_may_not_stay_red():
    cluster = record(last_readings=[Reading("alerts", 399, 399, ("shop_db is down",))])
    assert violations(record(), cluster) == [
        "alerts: still red after the site had recovered: shop_db is down"
    ]


@pytest.mark.parametrize(
    ("deployment", "expected"),
    [
        (Deployment("1", 299.5, 0), []),
        (Deployment("1", 298.5, 0), ["release 1 did not serve after exit code 0"]),
        (Deployment("2", 50, 0), ["release 2 did not serve after exit code 0"]),
        (Deployment("2", 50, 3), []),
        (Deployment("1", 50, 1), ["release 1 served after exit code 1"]),
    ],
)
def test_an_exit_code_says_whether_the_release_answers_the_next_request(deployment, expected):
    assert violations(record(OUTAGE), record(OUTAGE, deployments=[deployment])) == expected


def test_the_table_calls_a_report_true_only_if_it_was_read_in_an_outage():
    readings = [Reading("status", 200, 201, ("down",)), Reading("doctor", 200, 205, ())]
    line = table.lines("crash", "plain", record(), record(OUTAGE, readings=readings))
    assert line.split()[-3:] == ["true", "GREEN", "-"]


def test_problems_of_other_stacks_of_backups_and_of_the_past_do_not_make_a_site_red():
    own = ("service shop_db: 0 of 1 tasks run", "domain shop.example.test does not answer")
    others = (
        "service old-shop_db: 0 of 1 tasks run",
        "volume shop_data has no backup",
        "service shop_web: a task has failed soon after its update: exit code 137",
    )
    assert problems_of("shop", own + others) == own


def test_an_alert_is_open_until_it_is_resolved():
    messages = [{"firing": ["a", "b"], "resolved": []}, {"firing": ["c"], "resolved": ["a"]}]
    assert open_alerts(map(json.dumps, messages)) == ["b", "c"]
