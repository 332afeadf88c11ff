"""A node runs each order of the leader once and reports the result, even in its next session."""

import asyncio
import socket
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from cluster.agent.query_responder import QueryResponder
from cluster.engine.engine import Engine
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import Unavailable
from cluster.features.doctor import node_setup
from cluster.features.doctor.node.checks import (
    diagnose,
    read_counters,
)
from cluster.model.ids import NetworkId
from cluster.model.messages.diagnosis import DiagnosisOrder, NetworkDiagnosis
from cluster.model.messages.network_counters import (
    CountersOrder,
    CountersReport,
    NetworkCounters,
    NodeCounters,
    Traffic,
)
from cluster.model.messages.node_images import ImagesOrder, ImagesReport
from cluster.model.messages.usage import UsageOrder, UsageReport
from cluster.network.http_socket import Request, Response, serving
from cluster.rpc import methods
from cluster.rpc.messages import (
    DiagnosisRequest,
    ReportRequest,
    SessionMessage,
)
from cluster.runtime.clock import SystemClock
from tools.support.builders import make_node

ORDER = CountersOrder(id="o1", network_id=NetworkId("front"))


def network(name: str) -> NetworkCounters:
    return NetworkCounters(
        id=name,
        name=f"shop_{name}",
        traffic=Traffic(sent_bytes=5),
        tunnel=Traffic(),
        connections={"shop_web": 3},
        forged_packets=1,
    )


def counted(*names: str) -> NodeCounters:
    return NodeCounters(
        networks=tuple(network(name) for name in names),
        ports={"80/tcp": 2},
        refused_tunnel_packets=4,
    )


async def test_only_counters_of_the_ordered_network_are_returned(tmp_path: Path) -> None:
    async def answer(request: Request) -> Response:
        assert (request.method, request.path) == ("GET", "/counters")
        return Response(200, msgspec.json.encode(counted("back", "front")))

    path = tmp_path / "netd.sock"
    async with serving(path, answer):
        response = await read_counters(ORDER, NetworkProcessClient(path))
    assert response.counters == counted("front")


async def test_unreadable_counters_are_reported_with_the_reason(tmp_path: Path) -> None:
    path = tmp_path / "netd.sock"
    away = await read_counters(ORDER, NetworkProcessClient(path))
    assert (away.counters, away.error) == (None, "stack-netd does not run")

    async def answer(request: Request) -> Response:
        return Response(200, b"[]")

    async with serving(path, answer):
        odd = await read_counters(ORDER, NetworkProcessClient(path))
    assert odd.counters is None
    assert odd.error.startswith("invalid counters of the network process: Expected `object`")


async def test_a_diagnosis_names_unreachable_managers(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        reachable = f"127.0.0.1:{listening.getsockname()[1]}"
        with socket.create_server(("127.0.0.1", 0)) as closed:
            unreachable = f"127.0.0.1:{closed.getsockname()[1]}"
        order = DiagnosisOrder(id="o1", managers=("manager:1", "manager:2"))
        addresses = {"manager:1": reachable, "manager:2": unreachable}
        netd = NetworkProcessClient(tmp_path / "netd.sock")
        found = await diagnose(order, netd, SystemClock(), addresses.__getitem__)
    assert found.managers == {"manager:1": "", "manager:2": "Connection refused"}
    assert (found.network, found.error) == (None, "stack-netd does not run")


class Leader:
    """The part of `Session` that reports use; the first report finds no session."""

    def __init__(self) -> None:
        self.session_id = ""
        self.requests: asyncio.Queue[Any] = asyncio.Queue()

    async def call(self, method: Any, request: Any, *, timeout_s: float) -> None:
        if not self.session_id:
            self.session_id = "s2"
            raise Unavailable("no session is open")
        self.requests.put_nowait(request)


@pytest.fixture
def leader() -> Leader:
    return Leader()


async def test_each_order_runs_once_and_is_reported_in_the_next_session(
    tmp_path: Path, leader: Leader
) -> None:
    requests: Counter[str] = Counter()
    running = 0

    async def answer(request: Request) -> Response:
        nonlocal running
        requests[request.path] += 1
        if request.path == "/diagnosis":
            running += 1
            assert running == 1, "stack-netd runs one diagnosis at a time"
            await asyncio.sleep(0)
            running -= 1
            return Response(200, msgspec.json.encode(NetworkDiagnosis(mtu=1450)))
        return Response(200, msgspec.json.encode(counted("front")))

    def message(number: int, *counters: CountersOrder) -> SessionMessage:
        order = DiagnosisOrder(id=f"d{number}", own_index=1)
        return SessionMessage(
            session_id="s1",
            node=make_node("a"),
            diagnosis=order,
            counters=counters,
            images=(ImagesOrder(id="i1", used=("a", "b")),),
            usage=(UsageOrder(id="u1"),),
        )

    path = tmp_path / "netd.sock"
    engine = Engine(tmp_path / "docker.sock")
    netd = NetworkProcessClient(path)

    async def clean(order: ImagesOrder) -> ImagesReport:
        return ImagesReport(images=len(order.used))

    async def report_usage(order: UsageOrder) -> UsageReport:
        return UsageReport(error=f"asked by {order.id}")

    responder = QueryResponder(leader)
    responder.handle(ImagesOrder, clean, methods.REPORT_IMAGES)
    responder.handle(UsageOrder, report_usage, methods.REPORT_USAGE)
    node_setup.set_up(
        SimpleNamespace(
            queries=responder,
            engine=engine,
            network_process=netd,
            clock=SystemClock(),
            way_to=str,
            volume_reports=SimpleNamespace(error="the report is too large"),
            directories=SimpleNamespace(tasks=tmp_path, images=tmp_path),
            loops=[],
        )
    )
    async with engine, serving(path, answer), asyncio.TaskGroup() as group:
        running_responder = group.create_task(responder.run())
        responder.receive(message(1, ORDER))
        responder.receive(message(1, ORDER))
        responder.receive(message(2, ORDER))
        async with asyncio.timeout(60):
            reported = [await leader.requests.get() for _ in range(5)]
        running_responder.cancel()
    diagnoses = {one.order_id: one for one in reported if isinstance(one, DiagnosisRequest)}
    assert diagnoses.keys() == {"d1", "d2"}
    assert {one.session_id for one in diagnoses.values()} == {"s2"}
    errors = {one.diagnosis.engine_error for one in diagnoses.values()}
    assert all("cannot reach the local Docker Engine" in error for error in errors)
    unreported = {one.diagnosis.volumes_error for one in diagnoses.values()}
    assert unreported == {"the report is too large"}
    answers = {type(one.answer): one for one in reported if isinstance(one, ReportRequest)}
    counted_images = answers[ImagesReport]
    assert (counted_images.order_id, counted_images.answer.images) == ("i1", 2)
    used = answers[UsageReport]
    assert (used.order_id, used.answer.error) == ("u1", "asked by u1")
    assert answers[CountersReport].answer.counters == counted("front")
    assert requests == {"/diagnosis": 2, "/counters": 1}
