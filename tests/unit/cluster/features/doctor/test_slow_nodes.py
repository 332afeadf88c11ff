"""The doctor reports what a slow node kept it from testing, and blames no firewall for it."""

import asyncio
import socket
import time

import pytest
from msgspec.structs import replace

from cluster.dispatcher import host_check
from cluster.dispatcher.node_queries import Response
from cluster.features.doctor.findings.cluster import findings, orders_for
from cluster.model.messages.diagnosis import Finding, NodeDiagnosis, PeerReach, ProbeDelays
from cluster.model.units import SECOND_NS, Timestamp
from tests.unit.cluster.features.doctor.node_responses import NOW, A, B, response
from tools.support.builders import make_state
from tools.support.identities import cluster_object

STATE = make_state(cluster_object(), A, B)
NOT_TESTED = ("warning", "not tested", "b")
CLOSED = ("error", "data port", "a")


def found(a: Response[NodeDiagnosis], b: Response[NodeDiagnosis]) -> tuple[Finding, ...]:
    return findings(STATE, {A.id: a, B.id: b}, NOW)


def late(*peers: PeerReach, **delays: float) -> Response[NodeDiagnosis]:
    """A response that takes six seconds longer than usual."""
    usual = response(*peers, delays=ProbeDelays(**delays))
    return replace(usual, received_at=Timestamp(usual.received_at + 6 * SECOND_NS))


@pytest.mark.parametrize(
    ("a", "b", "wanted"),
    [
        (response(), late(before_s=6), NOT_TESTED),
        (response(), late(during_s=6), NOT_TESTED),
        (response(), late(), NOT_TESTED),  # the order was late, or the node has an older release
        (response(), late(PeerReach(index=1, has_small=True), before_s=6), NOT_TESTED),
        (response(), late(after_s=6), CLOSED),
        (late(before_s=6), late(before_s=6), CLOSED),
    ],
)
def test_lost_probes_count_only_if_both_nodes_probed_together(a, b, wanted) -> None:
    assert [(one.severity, one.check, one.node) for one in found(a, b)] == [wanted]


def test_a_slow_node_whose_probes_return_has_no_finding() -> None:
    assert not found(response(), late(PeerReach(index=1, has_small=True, has_large=True)))


@pytest.mark.parametrize(
    "report",
    [
        {"is_netd_running": True, "error": "stack-netd did not respond within 25 s"},
        {"is_engine_slow": True, "engine_error": "the Docker Engine did not respond within 15 s"},
    ],
)
def test_nobody_is_told_to_start_a_program_that_is_slow(report) -> None:
    slow = replace(response(), content=replace(response().content, network=None, **report))
    [problem] = found(response(), slow)
    assert "not tested" in problem.text
    assert "start" not in problem.remedy


def test_a_closed_port_for_volumes_is_named_only_if_its_node_responds() -> None:
    assert orders_for(STATE, "o1")[A.id].volume_peers == (B.address,)
    usual = response(PeerReach(index=2, has_small=True, has_large=True))
    closed = replace(usual, content=replace(usual.content, closed_volume_peers=(B.address,)))
    [problem] = found(closed, response())
    assert (problem.node, problem.remedy) == ("b", "open TCP 2378 between the nodes")
    assert [one.check for one in findings(STATE, {A.id: closed}, NOW)] == ["nodes"]


async def test_a_process_that_stalls_does_not_take_an_open_port_for_closed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(host_check, "_CONNECT_TIMEOUT_S", 0.2)
    monkeypatch.setattr(host_check, "_STEP_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as server:
        asyncio.get_running_loop().call_soon(time.sleep, 0.3)
        assert await host_check.connection_error(f"127.0.0.1:{server.getsockname()[1]}") == ""


@pytest.mark.parametrize(("ago_s", "count"), [(None, 0), (0.0, 1), (599.0, 1), (601.0, 0)])
def test_a_restart_of_stack_netd_is_noted_for_ten_minutes(ago_s: float | None, count: int) -> None:
    of_a = response(PeerReach(index=2, has_small=True, has_large=True))
    of_b = response(PeerReach(index=1, has_small=True, has_large=True), restarted_ago_s=ago_s)
    noted = [(one.severity, one.check, one.node) for one in found(of_a, of_b)]
    assert noted == [("note", "stack-netd", "b")] * count
