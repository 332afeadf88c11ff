"""Scrapes of a node, of a manager, and of one whose engine does not respond."""

import asyncio
import gzip
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any

import aiohttp
from yarl import URL

from cluster.api.serving.server import ApiServer
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.api.transport.tls_protocol import server_context
from cluster.commands.access.tokens import create_token, remove_token
from cluster.metrics.page import CONTENT_TYPE
from cluster.model.units import Timestamp
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import run_virtual
from tests.unit.cluster.api.api_client import SERVICE, Client, client_of
from tests.unit.cluster.api.golden_files import golden
from tools.support.certificates import TestAuthority
from tools.support.identities import cluster_object


async def scrape(client: Client, encoding: str = "identity") -> list[str]:
    headers = {"Accept-Encoding": encoding}
    async with client.session.get("http://d/metrics", headers=headers) as answer:
        assert (answer.status, answer.headers["Content-Type"]) == (200, CONTENT_TYPE)
        assert answer.headers.get("Content-Encoding", "identity") == encoding
        body = await answer.read()
        if encoding == "gzip" and body.startswith(b"\x1f"):  # one client here does not unpack
            body = gzip.decompress(body)
        return body.decode().splitlines()


async def test_a_manager_shows_the_cluster_and_its_engine(with_engine: Client) -> None:
    await with_engine("POST", "/swarm/init", golden("swarm-init-request"))
    assert "swarm_manager_services_total 0.0" in await scrape(with_engine, "gzip")
    await with_engine("POST", "/services/create", SERVICE)
    shown = await scrape(with_engine)
    assert "swarm_manager_services_total 1.0" in shown
    assert 'stackyard_service_replicas_wanted{service="web",stack=""} 2.0' in shown
    assert "stackyard_engine_up 1.0" in shown
    assert "swarm_node_manager 1.0" in shown


async def test_a_node_without_state_or_engine_shows_its_own_metrics(
    api: Client, local_node: MemoryNode
) -> None:
    for _ in ("in no cluster", "as a worker"):
        shown = await scrape(api)
        assert "stackyard_engine_up 0.0" in shown
        assert "swarm_node_manager 0.0" in shown
        assert not any(line.startswith(("swarm_manager", "engine_daemon")) for line in shown)
        local_node.become_worker()


async def test_an_address_for_metrics_serves_nothing_else(tmp_path: Path) -> None:
    node = MemoryNode()
    server = ApiServer(node, tmp_path / "nothing.sock", ManualClock(), counting_ids())
    endpoint = TcpEndpoint("127.0.0.1", 0, is_for_metrics=True)
    async with (
        server.serving(tmp_path / "stackd.sock", [endpoint]) as (port,),
        aiohttp.ClientSession(f"http://127.0.0.1:{port}") as session,
    ):
        for method, path in (
            ("GET", "/info"),
            ("GET", "/v1.41/metrics"),
            ("POST", "/metrics"),
            ("OPTIONS", "/metrics"),
            ("POST", "/swarm/init"),
            ("GET", "/metrics/../info"),
        ):
            async with session.request(method, URL(path, encoded=True)) as answer:
                assert (answer.status, await answer.text()) == (
                    404,
                    "this address serves /metrics only\n",
                )
        upgrade = {"Upgrade": "tcp", "Connection": "Upgrade"}
        async with session.post("/containers/c/attach", headers=upgrade) as answer:
            assert answer.status == 404
        async with session.get("/metrics") as answer:
            assert answer.status == 200
            assert "swarm_node_manager 0.0" in await answer.text()
            assert answer.headers["Connection"] == "close"


def test_an_idle_client_is_disconnected(tmp_path: Path) -> None:
    """Other clients must still be served: the port needs no authentication."""

    async def run() -> None:
        server = ApiServer(MemoryNode(), tmp_path / "nothing.sock", ManualClock(), counting_ids())
        endpoint = TcpEndpoint("127.0.0.1", 0, is_for_metrics=True)
        async with server.serving(tmp_path / "stackd.sock", [endpoint]) as (port,):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            reading = asyncio.ensure_future(reader.read())
            await asyncio.sleep(5)
            assert not reading.done()
            await asyncio.sleep(10)
            with suppress(ConnectionError):
                assert await reading == b""
            writer.close()

    run_virtual(run())


async def test_over_tls_metrics_need_a_read_only_token(tmp_path: Path) -> None:
    files = TestAuthority().fill(tmp_path / "tls", address="127.0.0.1")
    paths = [files / name for name in ("ca.pem", "cert.pem", "key.pem")]
    endpoint = TcpEndpoint(
        "127.0.0.1", 0, server_context(*paths, accepts_tokens=True), is_for_metrics=True
    )
    node = MemoryNode()
    node.memory = MemoryStore(cluster_object())

    async def make(name: str, **rights: Any) -> dict[str, str]:
        made = await node.store().update(
            lambda tx: create_token(
                tx, name, counting_ids(), until=Timestamp(0), allowed=(), networks=(), **rights
            )
        )
        return {"Authorization": f"Bearer {made.text}"}

    reading = await make("prometheus", stacks=(), read_only=True)
    server = ApiServer(node, tmp_path / "nothing.sock", ManualClock(), counting_ids())
    trusted = ssl.create_default_context(cafile=str(files / "ca.pem"))
    async with (
        server.serving(tmp_path / "stackd.sock", [endpoint]) as (port,),
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=trusted)) as session,
    ):

        async def status(headers: dict[str, str]) -> int:
            url = f"https://127.0.0.1:{port}/metrics"
            async with session.get(url, headers=headers) as answer:
                return answer.status

        assert await status(reading) == 200
        assert await status({}) == 401
        await node.store().update(lambda tx: remove_token(tx, "prometheus"))
        assert await status(reading) == 401
        assert await status(await make("ci", stacks=("shop",))) == 403


def test_a_hanging_engine_does_not_delay_the_other_metrics(tmp_path: Path) -> None:
    """Prometheus has a timeout of 10 s."""

    async def hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    async def run() -> None:
        engine = tmp_path / "engine.sock"
        server = ApiServer(MemoryNode(), engine, ManualClock(), counting_ids())
        async with (
            await asyncio.start_unix_server(hang, engine),
            server.serving(tmp_path / "stackd.sock"),
            client_of(tmp_path / "stackd.sock") as client,
            asyncio.timeout(9),
        ):
            shown = await scrape(client)
        assert {"stackyard_engine_up 0.0", "swarm_node_manager 0.0"} <= set(shown)

    run_virtual(run())
