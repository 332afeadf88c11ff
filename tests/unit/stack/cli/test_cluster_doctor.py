"""Output and exit codes of `stack cluster doctor`, and diagnoses in `stack network inspect`."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from stack.cli.main import run
from tests.support.round_trips import RoundTrips
from tests.unit.stack.engine_server import EngineServer, serving


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[tuple[EngineServer, str]]:
    server = EngineServer()
    with serving(server, tmp_path) as host:
        yield server, host


def finding(severity: str, check: str = "mtu", node: str = "alpha") -> dict[str, str]:
    return {
        "Severity": severity,
        "Check": check,
        "NodeID": "node1",
        "Node": node,
        "Text": "and beta lose packets",
        "Remedy": "give them the same",
    }


def test_no_problems_have_exit_code_0(engine: Any, capsys: Any) -> None:
    _, host = engine
    assert run(["-H", host, "cluster", "doctor"]) == 0
    assert capsys.readouterr().out == "No problems found.\n"
    assert run(["-H", host, "cluster", "doctor", "--json"]) == 0
    assert capsys.readouterr().out == "[]\n"


def test_the_summary_of_encryption_takes_one_round_trip(engine: Any, monkeypatch: Any) -> None:
    _, host = engine
    trips = RoundTrips(monkeypatch)
    assert run(["-H", host, "cluster", "doctor"]) == 0
    assert len(trips.taken()[-1]) == 3


def test_warnings_are_shown_and_have_exit_code_0(engine: Any, capsys: Any) -> None:
    server, host = engine
    server.findings = [finding("warning")]
    assert run(["-H", host, "cluster", "doctor"]) == 0
    heading, row = capsys.readouterr().out.splitlines()
    assert heading.split() == ["SEVERITY", "CHECK", "NODE", "FINDING", "REMEDY"]
    assert row.split()[:3] == ["warning", "mtu", "alpha"]


def test_strict_fails_for_warnings_but_not_for_notes(engine: Any, capsys: Any) -> None:
    server, host = engine
    server.findings = [finding("note")]
    assert run(["-H", host, "cluster", "doctor", "--strict"]) == 0
    assert capsys.readouterr().out.endswith("give them the same\nNo problems found.\n")
    server.findings.append(finding("warning"))
    assert run(["-H", host, "cluster", "doctor", "--strict"]) == 1
    assert "1 problem found" in capsys.readouterr().err


def test_errors_are_counted_and_have_exit_code_1(engine: Any, capsys: Any) -> None:
    server, host = engine
    server.findings = [finding("error"), finding("warning"), finding("error", "data port")]
    assert run(["-H", host, "cluster", "doctor", "--format", "json"]) == 1
    said = capsys.readouterr()
    assert json.loads(said.out) == server.findings
    assert "2 errors found" in said.err


def test_a_network_is_shown_with_its_findings(engine: Any, capsys: Any) -> None:
    server, host = engine
    assert run(["-H", host, "network", "create", "yard"]) == 0
    server.findings = [finding("error"), finding("error", "clock")]
    capsys.readouterr()
    assert run(["-H", host, "network", "inspect", "--check", "yard"]) == 0
    [shown] = json.loads(capsys.readouterr().out)
    assert [one["Check"] for one in shown["Findings"]] == ["mtu"]


def test_a_network_is_shown_with_its_counters(engine: Any, capsys: Any) -> None:
    server, host = engine
    assert run(["-H", host, "network", "create", "yard"]) == 0
    identifier = capsys.readouterr().out.strip()
    missing = {"NodeID": "node2", "Node": "beta", "Reason": "it is down"}
    counted = {"Node": "alpha", "Connections": {"shop_web": 6}}
    server.counters[identifier] = {"Nodes": [counted], "Missing": [missing]}
    assert run(["-H", host, "network", "inspect", "--counters", "yard"]) == 0
    said = capsys.readouterr()
    [shown] = json.loads(said.out)
    assert shown["Counters"] == server.counters[identifier]
    assert said.err == "warning: network yard: no counters from node beta: it is down\n"
    assert run(["-H", host, "network", "inspect", "yard"]) == 0
    assert "Counters" not in capsys.readouterr().out


def test_a_remedy_is_never_cut_off(engine: Any, capsys: Any, monkeypatch: Any) -> None:
    server, host = engine
    remedy = "stack volume rm" + " shop_data" * 200
    server.findings = [finding("note") | {"Remedy": remedy}]
    assert run(["-H", host, "cluster", "doctor"]) == 0
    assert f"   {remedy}\n" in capsys.readouterr().out
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    assert run(["-H", host, "cluster", "doctor"]) == 0
    assert f"\n  Remedy: {remedy}\n" in capsys.readouterr().out


def test_the_table_says_a_cause_once_and_programs_get_each_node(engine: Any, capsys: Any) -> None:
    server, host = engine
    server.findings = [
        finding("warning", "reboot", node)
        | {"Code": "reboot.due", "Remedy": f"stack node reboot {node}"}
        for node in ("h1", "h2")
    ]
    assert run(["-H", host, "cluster", "doctor"]) == 0
    _, row = capsys.readouterr().out.splitlines()
    assert "h1, h2" in row
    assert row.endswith("stack node reboot h1 h2")
    assert run(["-H", host, "cluster", "doctor", "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == server.findings
    assert run(["-H", host, "cluster", "doctor", "--quiet"]) == 0
    assert capsys.readouterr().out == "h1\nh2\n"
