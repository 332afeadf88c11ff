"""Recorded requests of Docker's client 29 get the expected responses, without the client.

The client's library was rewritten for that release.  `traces/client-29.json` has what
its commands send since: with each stands where that is from.  Addresses are values of their own
type there, so one wrong address in an answer makes the whole command fail.
"""

import ipaddress
import json
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from msgspec.structs import replace

from cluster.api.convert.network_members import containers_json, verbose_network_json
from cluster.api.convert.networks import network_json
from cluster.api.convert.services import service_json
from cluster.api.convert.tasks import task_json
from cluster.api.serving.server import ApiServer
from cluster.api.versions import NEWEST
from cluster.model.ids import NodeId, TaskId
from cluster.model.meta import Meta
from cluster.model.networks.attachment import Attachment, PlainEndpoint
from cluster.model.services.endpoint import NetworkAttachment, ServiceEndpoint, VirtualIp
from tests.compat.conftest import DockerCli
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.golden_files import golden
from tools.support.builders import make_network, make_node, make_service, make_state, make_task

Case = Mapping[str, Any]
CASES: list[Case] = json.loads((Path(__file__).parent / "traces/client-29.json").read_text())
OF_CLUSTER = [case for case in CASES if not case.get("needs_engine")]
OF_ENGINE = [case for case in CASES if case.get("needs_engine")]
FIRST = {
    "Name": "web",
    "Labels": {"is": "first"},
    "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
}

WITH_PREFIX = frozenset(
    {"Addr", "Addresses", "IPv4Address", "IPv6Address", "Subnet", "IPRange", "DefaultAddrPool"}
)
WITHOUT = frozenset({"VIP", "EndpointIP", "IP", "Gateway", "Nameservers", "HostIP"})


async def _ask(
    session: aiohttp.ClientSession, method: str, path: str, **options: Any
) -> tuple[int, Any]:
    async with session.request(method, f"http://d{path}", **options) as answer:
        text = await answer.text()
        is_json = answer.headers.get("Content-Type") == "application/json"
        return answer.status, json.loads(text) if text and is_json else text


async def _replay(session: aiohttp.ClientSession, case: Case) -> None:
    """Send a request, and look at its answer and at what has become of the objects."""
    query = dict(case.get("query", {}))
    if "version_of" in case:
        _, shown = await _ask(session, "GET", case["version_of"])
        query["version"] = str(shown["Version"]["Index"])
    status, content = await _ask(
        session,
        case["method"],
        case["path"],
        params=query,
        headers=case.get("headers"),
        json=case.get("body"),
    )
    assert status == case["status"], content
    _check_part(case.get("shows", {}), content)
    for path, part in case.get("then", {}).items():
        _check_part(part, (await _ask(session, "GET", path))[1])


def _check_part(part: Any, whole: Any) -> None:
    """Check that a tree holds all that another one does."""
    if isinstance(part, dict):
        for name, value in part.items():
            _check_part(value, whole[name])
    else:
        assert whole == part


@pytest.fixture
async def manager(tmp_path: Path) -> AsyncIterator[aiohttp.ClientSession]:
    """A manager without an engine, whose service has a spec to return to."""
    socket = tmp_path / "stackd.sock"
    server = ApiServer(MemoryNode(), tmp_path / "nothing.sock", ManualClock(), counting_ids())
    async with (
        server.serving(socket),
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(socket))) as session,
    ):
        await _ask(session, "POST", "/swarm/init", json=golden("swarm-init-request"))
        await _ask(session, "POST", "/services/create", json=FIRST)
        _, shown = await _ask(session, "GET", "/services/web")
        path = f"/services/web/update?version={shown['Version']['Index']}"
        second = {**FIRST, "Labels": {"is": "second"}}
        assert (await _ask(session, "POST", path, json=second))[0] == 200
        yield session


@pytest.mark.parametrize("case", OF_CLUSTER, ids=[case["command"] for case in OF_CLUSTER])
async def test_commands_for_the_cluster_succeed(manager: aiohttp.ClientSession, case: Case) -> None:
    await _replay(manager, case)


@pytest.mark.integration
@pytest.mark.parametrize("case", OF_ENGINE, ids=[case["command"] for case in OF_ENGINE])
async def test_commands_for_the_engine_succeed(swarm: DockerCli, case: Case) -> None:
    connector = aiohttp.UnixConnector(str(swarm.socket))
    async with aiohttp.ClientSession(connector=connector) as session:
        try:
            await _replay(session, case)
        finally:
            if "undo" in case:
                await _ask(session, "DELETE", case["undo"])


def _addresses(tree: Any, name: str = "") -> Iterator[tuple[str, str]]:
    """Iterate over the texts in an answer that the client reads as addresses."""
    if isinstance(tree, Mapping):
        for key, value in tree.items():
            yield from _addresses(value, key)
    elif isinstance(tree, list | tuple):
        for item in tree:
            yield from _addresses(item, name)
    elif name in WITH_PREFIX | WITHOUT:
        yield name, tree


def test_every_address_in_a_response_is_valid() -> None:
    front = make_network("front", subnet="10.0.1.0/24")
    ip = VirtualIp(network_id=front.id, address="10.0.1.2")
    web = replace(
        make_service("web", networks=("front",)), endpoint=ServiceEndpoint(virtual_ips=(ip,))
    )
    place = NetworkAttachment(network_id=front.id, address="10.0.1.3/24")
    task = replace(make_task("t1", web, node="a"), networks=(place,))
    said = PlainEndpoint(id=TaskId("p"), container_id="c", name="box", is_running=True)
    plain = Attachment(
        id=TaskId("p"),
        meta=Meta(),
        node_id=NodeId("a"),
        network_id=front.id,
        address="10.0.1.4/24",
        endpoint=said,
    )
    state = make_state(front, web, task, plain, make_node("a", addr="192.0.2.1"))
    shown = [
        network_json(front, NEWEST),
        verbose_network_json(front, state),
        containers_json(front, state, NodeId("a")),
        service_json(web, state),
        task_json(task, state),
    ]
    found = list(_addresses(shown))
    assert {name for name, _ in found} >= {"Addr", "Addresses", "VIP", "EndpointIP", "Subnet", "IP"}
    for name, text in found:
        if not text:
            continue  # stands for none
        assert ("/" in text) is (name in WITH_PREFIX), (name, text)
        ipaddress.ip_interface(text)
