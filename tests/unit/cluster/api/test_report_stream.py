"""A command waits on one stream of a real server, on the connection that it has open."""

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.api import report_stream
from cluster.api.routes import conditions
from cluster.errors import NotLeader
from cluster.model.tasks.task_state import TaskState
from stack.deploy.events import ServiceEvent
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting import converge as converge_module
from stack.deploy.waiting.converge import converge
from stack.deploy.waiting.rollout import RolloutWatch
from stack.engine import connection
from stack.engine.client import EngineClient
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import EngineError, NotConverged, TimedOut
from tests.compat.memory_node import MANAGER_ID, MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tools.bench.idle_processes import empty_engine
from tools.support.builders import make_task


class Cluster(HeaderClient):
    """A manager whose stack shop is being deployed, and a command that waits for it."""

    node: MemoryNode
    clock: ManualClock
    socket: Path
    requests: list[str]
    connections = 0
    sleeps = 0
    ticks = 0
    running: list[int]  # as the command has shown it

    @property
    def service(self) -> Any:
        return self.node.replica().view().service_by_name("shop_web")

    def start(self, wait: Callable[[EngineClient, Poller], None]) -> asyncio.Future[None]:
        def run() -> None:
            with EngineClient.at(f"unix://{self.socket}", self.token) as client:
                client.services()
                wait(client, Poller(sleep=self._sleep, tick=self._tick))

        return asyncio.get_running_loop().run_in_executor(None, run)

    def converge(self) -> asyncio.Future[None]:
        ids = [self.service.id]
        waiting = WaitOptions(60, stable_s=0)
        return self.start(lambda client, poller: converge(client, ids, waiting, self.note, poller))

    def follow(self) -> asyncio.Future[None]:
        return self.start(
            lambda client, poller: RolloutWatch(client, "shop", 1, self.note, poller).follow((), 60)
        )

    def note(self, event: object) -> None:
        if isinstance(event, ServiceEvent):
            self.running.append(event.running)

    def run_task(self, slot: int, state: TaskState = TaskState.RUNNING) -> None:
        task = make_task(f"t{slot}", self.service, slot=slot, node=MANAGER_ID, state=state)
        self.node.memory.put(task)

    def change_rollout(self, **members: Any) -> None:
        stack = self.node.replica().view().stack_by_name("shop")
        self.node.memory.put(replace(stack, rollout=replace(stack.rollout, **members)))

    def _sleep(self, _seconds: float) -> None:
        self.sleeps += 1

    def _tick(self) -> None:
        self.ticks += 1


async def until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(30):
        while not holds():
            await asyncio.sleep(0.005)


@pytest.fixture
async def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Cluster]:
    node = MemoryNode()
    clock = ManualClock()
    open_socket = connection.open_socket
    send_reports = conditions.send_reports

    def counting(endpoint: Any) -> Any:
        client.connections += 1
        return open_socket(endpoint)

    def noting(api: Any, request: Any, reporter: Any) -> Any:
        client.requests.append(request.path.rpartition("/")[2])
        return send_reports(api, request, reporter)

    monkeypatch.setattr(connection, "open_socket", counting)
    monkeypatch.setattr(conditions, "send_reports", noting)
    monkeypatch.setattr(converge_module, "STREAM_S", 30)
    monkeypatch.setattr("stack.deploy.waiting.rollout.STREAM_S", 30)
    monkeypatch.setattr(report_stream, "_SILENCE_S", 30)  # so that only a change causes a report
    monkeypatch.setattr("stack.engine.client._REPORTS_TIMEOUT_S", 60)
    (tmp_path / "engine.sock").symlink_to("no-engine.sock")
    with empty_engine(tmp_path):
        async with cluster_client(Cluster, node, clock, tmp_path) as client:
            client.node = node
            client.clock = clock
            client.socket = tmp_path / "stackd.sock"
            client.requests = []
            client.running = []
            spec = {
                "Name": "shop_web",
                "Labels": {NAMESPACE_LABEL: "shop"},
                "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
                "Mode": {"Replicated": {"Replicas": 2}},
            }
            deployment = {"Services": [{"Spec": spec}], "Watch": {"Timeout": 60 * 10**9}}
            status, answer = await client("POST", "/stacks/shop/deploy", deployment)
            assert status == 200, answer
            yield client


async def use_token(cluster: Cluster) -> None:
    request = {"Name": "ci", "Stacks": ["shop"]}
    status, created = await cluster("POST", "/stackyard/tokens/create", request)
    assert status < 300, created
    cluster.token = created["Token"]


@pytest.mark.parametrize("has_token", [False, True])
async def test_each_change_and_the_verdict_arrive_on_one_stream(
    cluster: Cluster, *, has_token: bool
) -> None:
    if has_token:
        await use_token(cluster)
    waiting = cluster.converge()
    for slot in (1, 2):
        await until(lambda slot=slot: len(cluster.running) == slot)
        cluster.run_task(slot)
    await waiting
    assert cluster.running == [0, 1, 2]
    assert (cluster.requests, cluster.connections) == (["wait"], 1)


async def test_a_verdict_that_is_known_takes_one_request(cluster: Cluster) -> None:
    cluster.run_task(1)
    cluster.run_task(2)
    await cluster.converge()
    assert (cluster.requests, cluster.connections, cluster.sleeps) == (["wait"], 1, 0)


async def test_a_rollout_is_followed_to_its_end_on_one_stream(cluster: Cluster) -> None:
    waiting = cluster.follow()
    await until(lambda: cluster.running)
    cluster.run_task(1)
    await until(lambda: cluster.running == [0, 1])
    cluster.change_rollout(state="held")
    await waiting
    assert (cluster.requests, cluster.connections) == (["rollout", "wait"], 1)


async def test_a_failed_task_is_looked_up_on_the_same_connection(cluster: Cluster) -> None:
    waiting = cluster.follow()
    await until(lambda: cluster.running)
    cluster.change_rollout(state="going back", failure="failed", reason="no", task_id="gone")
    await until(lambda: len(cluster.requests) == 2)
    cluster.change_rollout(state="back")
    with pytest.raises(NotConverged, match="no; what it had created was removed"):
        await waiting
    assert (cluster.requests, cluster.connections) == (["rollout", "rollout"], 1)


async def test_a_later_revision_ends_the_stream(cluster: Cluster) -> None:
    waiting = cluster.follow()
    await until(lambda: cluster.running)
    cluster.change_rollout(revision=2)
    with pytest.raises(NotConverged, match="another client deployed"):
        await waiting


async def test_a_quiet_wait_ticks_and_frees_the_connection_for_its_lease(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(report_stream, "_SILENCE_S", 0.01)
    monkeypatch.setattr(converge_module, "STREAM_S", 0.2)
    waiting = cluster.converge()
    await until(lambda: cluster.sleeps >= 2 and cluster.ticks > 2 * cluster.sleeps)
    cluster.clock.advance(60)  # the later streams have kept the beginning of the wait
    with pytest.raises(TimedOut, match="shop_web: 0/2 running"):
        await waiting
    assert (cluster.running, cluster.connections) == ([0], 1)


async def test_a_manager_that_is_cut_off_gives_no_verdict(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusals = []

    async def has_no_leader() -> None:
        refusals.append(None)
        raise NotLeader("no leader")

    waiting = cluster.converge()
    await until(lambda: cluster.running)
    with monkeypatch.context() as patch:
        patch.setattr(cluster.node, "ensure_current", has_no_leader)
        cluster.run_task(1)
        cluster.run_task(2)
        await until(lambda: len(refusals) > 1)
        assert not waiting.done()
    await waiting
    assert cluster.running[-1] == 2


async def test_a_silent_stream_is_replaced(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("stack.engine.client._REPORTS_TIMEOUT_S", 0.1)
    waiting = cluster.converge()
    await until(lambda: len(cluster.requests) > 1 and cluster.connections > 1)
    cluster.run_task(1)
    cluster.run_task(2)
    await waiting


async def test_a_stream_ends_with_its_token(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.api.serving.request_handler._TOKEN_CHECK_INTERVAL_S", 0.01)
    await use_token(cluster)
    waiting = cluster.converge()
    await until(lambda: cluster.running)
    cluster.token = ""
    await cluster("DELETE", "/stackyard/tokens/ci")
    with pytest.raises(EngineError) as raised:
        await waiting
    assert raised.value.status == 401


@pytest.mark.parametrize("follow", ["-1", "soon", str(report_stream.MAX_FOLLOW_NS + 1)])
async def test_the_time_of_a_stream_is_limited(cluster: Cluster, follow: str) -> None:
    status, _ = await cluster("GET", f"/stacks/shop/rollout?follow={follow}")
    assert status == 400
