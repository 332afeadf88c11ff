"""How often refused clients are logged."""

import pytest

from cluster.rpc.refusal_log import INTERVAL_S, MAX_LOGGED, RefusalLog
from tests.support.manual_clock import ManualClock


def test_an_address_is_logged_once_a_minute(capsys: pytest.CaptureFixture[str]) -> None:
    clock = ManualClock()
    refusals = RefusalLog(clock)
    for _ in range(3):
        refusals.refused("10.0.0.1", "first")
        refusals.refused("10.0.0.2", "other")
    clock.advance(INTERVAL_S)
    refusals.refused("10.0.0.1", "again")
    lines = capsys.readouterr().err.splitlines()
    assert [line.rpartition("peer=")[2] for line in lines] == [
        "10.0.0.1 reason=first",
        "10.0.0.2 reason=other",
        "10.0.0.1 reason=again",
    ]


def test_many_addresses_do_not_flood_the_log(capsys: pytest.CaptureFixture[str]) -> None:
    clock = ManualClock()
    refusals = RefusalLog(clock)
    for number in range(2 * MAX_LOGGED):
        refusals.refused(f"2001:db8::{number}", "no certificate")
    lines = capsys.readouterr().err.splitlines()
    assert len(lines) == MAX_LOGGED + 1
    assert "more refused clients are not logged for now" in lines[-1]
    clock.advance(INTERVAL_S)
    refusals.refused("2001:db8::1", "no certificate")
    assert len(capsys.readouterr().err.splitlines()) == 1
