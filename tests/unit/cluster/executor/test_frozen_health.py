"""A pause or a freeze neither fails a container nor hides that it has failed."""

import asyncio
from datetime import UTC, datetime
from unittest.mock import AsyncMock

import pytest

from cluster.api.error_response import error_response
from cluster.engine.freezes import Span, freezes
from cluster.errors import ClusterError
from cluster.executor.container_monitor import DOUBT_PAUSE_S
from cluster.executor.observed_container import inspected_container
from cluster.rpc.error_status import error_of_kind, kind_of
from tests.support.virtual_time import in_virtual_time
from tests.unit.cluster.executor.monitor_bench import Bench, at_work


def check(code, began_s, ended_s, output=""):
    start, end = (datetime.fromtimestamp(at_s, UTC).isoformat() for at_s in (began_s, ended_s))
    return {"ExitCode": code, "Start": start, "End": end, "Output": output}


FREEZE = Span(100, 110)
PASSED = check(0, 90, 91)
REFUSED = check(-1, 101, 101, "OCI runtime exec failed: cannot exec in a paused container")
STOOD_STILL = check(-1, 99, 110, "Health check exceeded timeout (5s)")
HUNG = check(-1, 90, 120, "Health check exceeded timeout (30s)")
FAILED = check(1, 130, 131, "the queue is paused")


@pytest.fixture(autouse=True)
def frozen_once(monkeypatch):
    monkeypatch.setattr(freezes, "_spans", {"c1": [FREEZE]})


def unhealthy(streak, log):
    return {"Status": "unhealthy", "FailingStreak": streak, "Log": log}


@pytest.mark.parametrize(
    ("retries", "streak", "log", "known", "health"),
    [
        (1, 1, [PASSED, REFUSED], "healthy", "healthy"),
        (1, 1, [PASSED, STOOD_STILL], "healthy", "healthy"),
        (1, 1, [PASSED, HUNG], "healthy", "unhealthy"),
        (1, 2, [PASSED, REFUSED, FAILED], "healthy", "unhealthy"),
        (3, 9, [REFUSED] * 5, "healthy", "healthy"),
        (3, 9, [REFUSED] * 5, "starting", "starting"),
        (3, 9, [REFUSED] * 5, "unhealthy", "unhealthy"),
        (3, 9, [REFUSED] * 4 + [FAILED], "healthy", "healthy"),
        (3, 4, [PASSED, FAILED, REFUSED, FAILED, FAILED], "healthy", "unhealthy"),
        (10, 11, [REFUSED] + [FAILED] * 4, "healthy", "unhealthy"),
    ],
)
def test_checks_that_a_freeze_has_failed_do_not_count(retries, streak, log, known, health):
    state = {"Status": "running", "Health": unhealthy(streak, log)}
    response = {"Id": "c1", "State": state, "Config": {"Healthcheck": {"Retries": retries}}}
    assert inspected_container(response, known).health == health


@pytest.mark.parametrize(
    ("event", "streak"), [("unpause", 0), ("health_status: unhealthy", 3)], ids=["pause", "freeze"]
)
@in_virtual_time
async def test_a_failure_without_an_event_is_noticed(event, streak):
    bench = Bench()
    bench.engine.put(Health={"Status": "healthy"})
    async with at_work(bench):
        bench.engine.put(Health=unhealthy(streak, [PASSED] + [REFUSED] * streak))
        await bench.engine.event(event)
        await asyncio.sleep(5 * DOUBT_PAUSE_S)
        assert bench.view.health == "healthy"
        bench.engine.put(Health=unhealthy(streak + 3, [FAILED] * 3))
        await asyncio.sleep(2 * DOUBT_PAUSE_S)
        assert bench.view.health == "unhealthy"
        bench.engine.inspections.clear()
        await asyncio.sleep(5 * DOUBT_PAUSE_S)
        assert not bench.engine.inspections


async def test_a_command_in_a_long_freeze_gets_the_status_of_a_paused_container(monkeypatch):
    monkeypatch.setattr("cluster.engine.freezes._container_of", AsyncMock(return_value="c1"))
    with freezes.reserving(["c1"]), pytest.raises(ClusterError, match="is paused") as refused:
        await freezes.admit_command(None, "command", limit_s=0.01)
    from_another_node = error_of_kind(kind_of(refused.value), "", "")
    assert error_response(refused.value).status == error_response(from_another_node).status == 409
