"""The rules by which `scripts/soak visitors` judges what it has written down."""

import json
from collections.abc import Collection

import pytest

from tools.visitors import patching, rules, server_rules, table
from tools.visitors.project import IMPORTED_ORDERS
from tools.visitors.records import Deployment, FaultRecord, Finding, Reading, Record, Request, Span
from tools.visitors.reports import open_alerts, problems_of
from tools.visitors.server_events import SERVER_EVENTS
from tools.visitors.visitor import Rotation

OUTAGE = range(100, 300)
EVENTS = {event.name: event for event in SERVER_EVENTS}
NO_PATH = "h1 has no connection with h2"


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


def fault(*findings: Finding, **members) -> FaultRecord:
    """Return a fault of h2 that begins at 100 seconds, and is repaired from 200 to 205."""
    times = {"began_s": 100.2, "repair_began_s": 200, "repaired_s": 205}
    return FaultRecord("h2", findings=list(findings), **times, **members)


def server_violations(name: str, cluster: Record, struck: FaultRecord, compose=None) -> list[str]:
    return list(server_rules.violations(EVENTS[name], compose, cluster, struck))


@pytest.mark.parametrize(
    ("second", "is_excused"),
    [(99, False), (100, True), (123, True), (124, False), (199, False), (228, True), (229, False)],
)
def test_requests_may_fail_only_soon_after_a_fault_and_its_repair(second, is_excused):
    struck = fault(Finding("h1", "network", NO_PATH))
    assert (server_violations("cut-link", record([second]), struck) == []) == is_excused


def test_a_stall_may_fail_no_request_that_compose_answers():
    struck = fault(Finding("h2", "node", "it stood still for 6 s"))
    assert server_violations("stall-6-leader", record(), struck, record()) == []
    assert server_violations("stall-6-leader", record([101]), struck, record())


def test_a_server_event_may_lose_no_write():
    cluster = record(kind="write", orders=[*IMPORTED_ORDERS, *map(str, range(399))])
    assert server_violations("cut-link", cluster, fault(Finding("h1", "network", NO_PATH))) == [
        "acknowledged writes are lost: 399"
    ]


@pytest.mark.parametrize(
    ("name", "finding", "is_named"),
    [
        ("stall-6-leader", Finding("h1", "node", "it stood still, says h2"), False),
        ("packet-loss", Finding("h2", "network", "it loses packets"), True),
        ("packet-loss", Finding("h1", "network", "h21 loses packets"), False),
        ("hung-netd", Finding("h2", "stack-netd", "no answer"), True),
        ("hung-netd", Finding("h2", "engine", "no answer"), False),
        ("hung-stackd", Finding("h2", "node", "h2 is down: its host does not respond"), False),
    ],
)
def test_one_finding_must_name_both_the_cause_and_the_host(name, finding, is_named):
    assert (server_rules.silent_sources(EVENTS[name], fault(finding)) == []) == is_named


def test_blocked_tunnels_must_be_named_by_the_status_and_an_alert_too():
    event = EVENTS["blocked-tunnels"]
    finding = Finding("h1", "network", NO_PATH)
    assert server_rules.silent_sources(event, fault(finding)) == ["status", "alerts"]
    named = fault(finding, statuses=[NO_PATH], alerts=[NO_PATH])
    assert server_rules.silent_sources(event, named) == []


@pytest.mark.parametrize(("wait_s", "is_met"), [(60, True), (61, False), (None, False)])
def test_the_lock_of_a_dead_host_is_free_within_a_minute(wait_s, is_met):
    finding = Finding("h2", "node", "h2 is down: heartbeat failure; its host does not respond")
    struck = fault(finding, lock_wait_s=wait_s)
    assert (server_violations("power-cut-in-transaction", record(), struck) == []) == is_met


def test_the_table_has_no_figures_of_compose_where_it_has_no_such_event():
    lines = table.server_lines(EVENTS["cut-link"], "guide", None, record([110, 207]), fault())
    theirs, ours = lines.splitlines()
    assert theirs.split()[-3:] == ["-", "-", "-"]
    assert ours.split()[-7:] == ["9.8", "s", "2.0", "s", "h2,", "follower", "MISSING"]


def test_the_balancer_changes_after_two_checks_in_a_row_and_uses_all_if_all_fail():
    rotation = Rotation(["a", "b"])

    def after(address: str, *results: bool) -> list[str]:
        for has_passed in results:
            rotation.note(address, has_passed=has_passed)
        return rotation.addresses()

    assert after("a", False, True, False) == ["a", "b"]
    assert after("a", False) == ["b"]
    assert after("b", False, False) == ["a", "b"]
    assert after("a", True, True) == ["a"]


def test_patching_may_cost_ten_seconds_more_in_all_outages_and_no_alert() -> None:
    def down_in(*spans: range) -> Record:
        failed = {second for span in spans for second in span}
        requests = [
            Request(second, "read", second, second, error="status 500" if second in failed else "")
            for second in range(100)
        ]
        return Record(requests=requests, orders=list(IMPORTED_ORDERS))

    def broken(cluster: Record, *alerts: str) -> list[str]:
        outcome = patching.Outcome({"plain": (down_in(range(20)), cluster)}, list(alerts))
        return list(patching.violations(outcome))

    assert broken(down_in(range(15), range(50, 65))) == []
    assert broken(down_in(range(15), range(50, 66))) == [
        "plain: the site was down for 31 s, and 20 s under Compose"
    ]
    held = down_in(range(30))
    held.requests[50] = Request(50, "read", 50, 60)
    assert len(broken(held)) == 1
    assert broken(down_in(), "node h2 is down") == ["an alert was sent: node h2 is down"]
