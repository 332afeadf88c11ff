"""What a node does when the health check of a compose file's task fails, or its port is closed."""

import pytest
from msgspec.structs import replace

from cluster.model.tasks.task import Checks
from cluster.model.tasks.task_state import TaskState
from tests.unit.cluster.agent.running_worker import ONE, at_work, until
from tests.unit.cluster.agent.tasks import a_task

SERVER = replace(a_task("one"), checks=Checks(may_recover=True))
SITE = replace(SERVER, checks=Checks(ports=(80, 81), awaited_ports=(80,), may_recover=True))


@pytest.fixture(autouse=True)
def _quick_looks(monkeypatch):
    monkeypatch.setattr("cluster.agent.task_health.PORTS_PAUSE_S", 0.01)


def status(bench):
    return bench.worker.reporter.newest[ONE]


async def start(bench, task, health):
    bench.executor.health_after_start = health
    bench.executor.check_output = "no reply"
    bench.assign(task)
    await until(lambda: ("start", ONE) in bench.executor.calls)


async def turn_unhealthy(bench):
    await bench.until_state(TaskState.RUNNING)
    bench.executor.change(ONE, health="unhealthy")
    await until(lambda: status(bench).failed_check)


async def test_an_unhealthy_task_runs_on_and_can_recover(tmp_path):
    async with at_work(tmp_path) as bench:
        await start(bench, SERVER, "healthy")
        await turn_unhealthy(bench)
        bench.executor.change(ONE, health="healthy")
        await until(lambda: not status(bench).failed_check)
        assert (bench.state(), bench.error()) == (TaskState.RUNNING, "")

        await turn_unhealthy(bench)
        bench.change(replace(SERVER, desired_state=TaskState.SHUTDOWN))
        await bench.until_state(TaskState.SHUTDOWN)
        assert "unhealthy container: no reply" in bench.error()


async def test_the_node_stops_an_unhealthy_task_without_checks_itself(tmp_path):
    async with at_work(tmp_path) as bench:
        await start(bench, SERVER, "healthy")
        await turn_unhealthy(bench)
        bench.change(a_task("one"))
        await bench.until_state(TaskState.FAILED)


@pytest.mark.parametrize(("has_data", "is_proven"), [(True, False), (False, True)])
async def test_a_start_with_data_or_of_a_proven_release_outlasts_its_check(
    tmp_path, has_data, is_proven
):
    async with at_work(tmp_path) as bench:
        await start(bench, replace(SERVER, is_proven=is_proven), "starting")
        bench.executor.change(ONE, health="unhealthy", has_data=has_data, has_start_period=True)
        await until(lambda: status(bench).failed_check)
        assert bench.state() is TaskState.STARTING
        assert status(bench).failed_check.has_data == has_data
        bench.executor.change(ONE, health="healthy")
        await bench.until_state(TaskState.RUNNING)
        assert not status(bench).failed_check


async def test_a_new_release_without_data_that_never_passes_fails(tmp_path):
    async with at_work(tmp_path) as bench:
        await start(bench, SERVER, "unhealthy")
        await bench.until_state(TaskState.FAILED)


@pytest.mark.parametrize("health", ["none", "healthy", "starting"])
async def test_a_task_is_starting_until_the_awaited_ports_are_open(tmp_path, health):
    async with at_work(tmp_path) as bench:
        bench.executor.passes_early = True
        await start(bench, SITE, health)
        await until(lambda: status(bench).awaits_ports)
        bench.executor.open_ports = {80}
        await bench.until_state(TaskState.RUNNING)
        assert (status(bench).open_ports, status(bench).closed_ports) == ((80,), (81,))

        bench.executor.open_ports = {81}
        await until(lambda: bench.error() == "accepts no connections on port 80")
        bench.change(SERVER)
        await until(lambda: not status(bench).closed_ports)
        assert (bench.state(), bench.error()) == (TaskState.RUNNING, "")


async def test_a_task_that_ends_before_it_listens_says_so(tmp_path):
    async with at_work(tmp_path) as bench:
        await start(bench, SITE, "none")
        await until(lambda: status(bench).awaits_ports)
        bench.executor.end(ONE, 0)
        await bench.until_state(TaskState.COMPLETE)
        assert status(bench).port_wait_ns > 0
