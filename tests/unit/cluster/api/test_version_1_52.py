"""What API 1.52 adds to the swarm part: swap, the addresses of networks, forms of events."""

import json
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Any

import pytest

from cluster.api.callers.authentication import NEWEST_VERSION
from cluster.rpc.messages import ForwardPart, ForwardRequest
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import SERVICE, Client, HeaderClient, cluster_client
from tests.unit.cluster.api.follower import Follower
from tests.unit.cluster.api.golden_files import golden

MIB = 1 << 20
LIMITS = {"Limits": {"MemoryBytes": 64 * MIB}}


def service(**resources: Any) -> dict[str, Any]:
    return {**SERVICE, "TaskTemplate": {**SERVICE["TaskTemplate"], "Resources": resources}}


def settings(spec: dict[str, Any]) -> Any:
    return json.loads(spec["Labels"].get(EXTENSION_LABEL, "{}")).get("container")


@pytest.mark.parametrize(("swap", "total"), [(32 * MIB, 96 * MIB), (0, 64 * MIB), (-1, -1)])
async def test_swap_is_stored_in_the_label_and_shown_from_1_52_on(
    manager: Client, swap: int, total: int
) -> None:
    resources = {**LIMITS, "SwapBytes": swap, "MemorySwappiness": 0}
    assert (await manager("POST", "/v1.52/services/create", service(**resources)))[0] == 201
    for version, wanted in (("1.52", resources), ("1.51", LIMITS)):
        _, (shown,) = await manager("GET", f"/v{version}/services")
        assert shown["Spec"]["TaskTemplate"]["Resources"] == wanted
        assert settings(shown["Spec"]) == {"memswap_limit": total, "mem_swappiness": 0}


async def test_an_update_keeps_the_swap_beside_another_limit_of_memory(manager: Client) -> None:
    sent = service(**LIMITS, SwapBytes=MIB, MemorySwappiness=10)
    await manager("POST", "/v1.52/services/create", sent)
    _, shown = await manager("GET", "/v1.52/services/web")
    changed = {"Limits": {"MemoryBytes": 128 * MIB}, "MemorySwappiness": -1}
    shown["Spec"]["TaskTemplate"]["Resources"] |= changed
    version = str(shown["Version"]["Index"])
    await manager("POST", "/v1.52/services/web/update", shown["Spec"], version=version)
    _, shown = await manager("GET", "/v1.52/services/web")
    assert settings(shown["Spec"]) == {"memswap_limit": 129 * MIB}
    assert shown["PreviousSpec"]["TaskTemplate"]["Resources"] == sent["TaskTemplate"]["Resources"]


@pytest.mark.parametrize(
    ("resources", "said"),
    [
        ({"SwapBytes": MIB}, "SwapBytes: needs a memory limit"),
        ({**LIMITS, "SwapBytes": -2}, "SwapBytes: -2 is below -1"),
        ({**LIMITS, "SwapBytes": (1 << 63) - 1}, "memswap_limit"),
        ({"MemorySwappiness": 101}, "MemorySwappiness: 101 is not from -1 to 100"),
        ({"SwapBytes": "much"}, "SwapBytes"),
    ],
)
async def test_invalid_swap_is_refused_and_older_versions_drop_it(
    manager: Client, resources: dict[str, Any], said: str
) -> None:
    status, answer = await manager("POST", "/v1.52/services/create", service(**resources))
    assert (status, said in answer["message"]) == (400, True), answer
    assert (await manager("POST", "/v1.51/services/create", service(**resources)))[0] == 201


async def test_swap_reaches_the_leader_through_another_manager(tmp_path: Path) -> None:
    forwarded: list[ForwardRequest] = []

    class Recording(Follower):
        def forward(self, request: ForwardRequest) -> AsyncGenerator[ForwardPart]:
            forwarded.append(request)
            return super().forward(request)

    node = Recording()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        node.answer = 201, b"{}"
        await client("POST", "/v1.52/services/create?a=b", service(**LIMITS, SwapBytes=MIB))
        (sent,) = forwarded
        assert (sent.target, sent.newest) == ("/v1.52/services/create?a=b", "1.52")
        node.answer = None
        await client("POST", sent.target, json.loads(sent.body), **{NEWEST_VERSION: sent.newest})
        _, shown = await client("GET", "/services/web", **{NEWEST_VERSION: sent.newest})
    assert shown["Spec"]["TaskTemplate"]["Resources"]["SwapBytes"] == MIB


async def test_a_network_shows_how_many_addresses_are_left(with_engine: Client) -> None:
    manager = with_engine
    await manager("POST", "/swarm/init", golden("swarm-init-request"))
    config = [{"Subnet": "10.9.0.0/24", "IPRange": "10.9.0.128/25", "Gateway": "10.9.0.129"}]
    network = {"Name": "front", "Driver": "overlay", "IPAM": {"Config": config}}
    assert (await manager("POST", "/networks/create", network))[0] == 201
    _, shown = await manager("GET", "/v1.52/networks/front")
    # the network's own address, the gateway, and broadcast; the last two are in the range
    counts = {"IPsInUse": 3, "DynamicIPsAvailable": 126}
    assert shown["Status"] == {"IPAM": {"Subnets": {"10.9.0.0/24": counts}}}
    assert "Status" not in (await manager("GET", "/v1.51/networks/front"))[1]


@pytest.mark.parametrize(
    ("accept", "kind", "line"),
    [
        ("application/json-seq", "application/json-seq", b"\x1efirst\n"),
        ("application/jsonl, application/x-ndjson", "application/x-ndjson", b"first\n"),
    ],
)
async def test_events_have_the_form_that_a_client_accepts(
    with_engine: Client, accept: str, kind: str, line: bytes
) -> None:
    async with with_engine.session.get("http://d/v1.52/events", headers={"Accept": accept}) as got:
        assert (got.content_type, await got.content.readline()) == (kind, line)
