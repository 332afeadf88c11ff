"""Unauthenticated clients get status 401 first, whatever else is wrong with their request."""

import asyncio
import gc
import json
import re
import ssl
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from cluster.api.versions import LEAST_OFFERED
from cluster.commands.access.tokens import Credential, create_token
from cluster.model.units import Timestamp
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import counting_ids
from tests.support.all_routes import ROUTES
from tests.support.growth import no_garbage_collection
from tests.support.virtual_time import run_virtual
from tests.unit.cluster.api.token_endpoint import ADDRESS, accepting_tokens
from tools.support.certificates import TestAuthority

NEEDS_TOKEN = "a client without a certificate needs a deploy token"


@pytest.fixture
async def url(tmp_path: Path) -> AsyncIterator[str]:
    async with accepting_tokens(tmp_path) as (url, _):
        yield url


async def fetch(url: str, path: str, directory: Path, **headers: str) -> tuple[int, Any]:
    trusted = ssl.create_default_context(cafile=str(directory / "server/ca.pem"))
    connector = aiohttp.TCPConnector(ssl=trusted)
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        session.get(f"{url}{path}", headers=headers) as answer,
    ):
        return answer.status, await answer.json()


@pytest.mark.parametrize("path", ["/_ping", "/v1.55/services", "/v1.9/info", "/v1.50/nosuch"])
async def test_a_client_without_credentials_needs_a_token(
    url: str, path: str, tmp_path: Path
) -> None:
    status, content = await fetch(url, path, tmp_path)
    assert (status, content["message"][: len(NEEDS_TOKEN)]) == (401, NEEDS_TOKEN)


async def test_requests_with_effects_need_authentication(url: str, tmp_path: Path) -> None:
    trusted = ssl.create_default_context(cafile=str(tmp_path / "server/ca.pem"))
    connector = aiohttp.TCPConnector(ssl=trusted)
    async with aiohttp.ClientSession(connector=connector) as session:

        async def status(method: str, pattern: str) -> int:
            path = re.sub(r"{\w+}", "own", pattern)
            async with session.request(method, f"{url}{path}?sizes=1") as answer:
                return answer.status

        # at the same time, as the server lets those wait who fail again and again
        changes = [one for one in ROUTES.routes if one.effect({"sizes": "1"}) is not None]
        async with asyncio.TaskGroup() as group:
            responses = [group.create_task(status(one.method, one.pattern)) for one in changes]
        assert {one.result() for one in responses} == {401}
        assert await status("DELETE", "/ui/index.html") == 405


@pytest.mark.parametrize("first", ["GET /_ping", "POST /ui/session", "GET /ui/", "GET /ui/x", "?"])
async def test_unauthenticated_clients_see_no_versions(
    url: str, tmp_path: Path, first: str
) -> None:
    reader, writer = await opened(url, tmp_path)
    writer.write(f"{first} HTTP/1.1\r\nHost: d\r\nConnection: close\r\n\r\n".encode())
    head = (await reader.readuntil(b"\r\n\r\n")).decode()
    writer.close()
    assert "X-Content-Type-Options: nosniff" in head
    assert set(re.findall(r"Server: (.*)\r", head)) <= {"Stackyard"}
    assert not set(re.findall(r"Api-Version: (.*)\r", head)) - {str(LEAST_OFFERED)}


async def test_an_unknown_token_is_refused_before_the_version_is_checked(
    url: str, tmp_path: Path
) -> None:
    refusals = [
        await fetch(url, path, tmp_path, Authorization="Bearer stk_nobody")
        for path in ("/v1.41/services", "/v1.55/services")
    ]
    assert refusals[0][0] == 401
    assert refusals[1] == refusals[0]


async def test_a_certificate_of_another_authority_is_logged_once_with_its_address(
    url: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    foreign = TestAuthority("another").fill(tmp_path / "foreign")
    context = ssl.create_default_context(cafile=str(tmp_path / "server/ca.pem"))
    context.load_cert_chain(foreign / "cert.pem", foreign / "key.pem")
    for _ in range(3):
        with suppress(
            ssl.SSLError, ConnectionError
        ):  # TLS 1.3 reports it after the client's handshake
            reader, writer = await asyncio.open_connection(
                ADDRESS, int(url.rpartition(":")[2]), ssl=context
            )
            assert await reader.read() == b""
            writer.close()
    [line] = [line for line in capsys.readouterr().err.splitlines() if "client refused" in line]
    assert "level=warning" in line
    assert f"peer={ADDRESS} reason=CERTIFICATE_VERIFY_FAILED" in line


async def opened(url: str, directory: Path) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    trusted = ssl.create_default_context(cafile=str(directory / "server/ca.pem"))
    return await asyncio.open_connection(ADDRESS, int(url.rpartition(":")[2]), ssl=trusted)


async def test_long_headers_need_authentication(url: str, tmp_path: Path) -> None:
    """Whoever has not could otherwise fill the memory of a manager."""
    reader, writer = await opened(url, tmp_path)
    writer.write(b"GET /info HTTP/1.1\r\nHost: d\r\nX-Long: " + b"a" * 20_000)
    await asyncio.sleep(0.1)
    writer.write(b"a" * 20_000)
    assert (await reader.read()).startswith(b"HTTP/1.1 431 ")
    writer.close()


async def test_a_refusal_reaches_a_client_that_sends_a_large_body(url: str, tmp_path: Path) -> None:
    reader, writer = await opened(url, tmp_path)
    size = 12 << 20
    writer.write(b"POST /services/create HTTP/1.1\r\nHost: d\r\nContent-Length: %d\r\n\r\n" % size)
    writer.write(bytes(size))
    await writer.drain()
    head = await reader.readuntil(b"\r\n\r\n")
    writer.close()
    assert head.startswith(b"HTTP/1.1 401 ")
    assert b"Connection: close" in head


async def test_a_first_request_with_a_token_keeps_its_body_and_what_follows(tmp_path: Path) -> None:
    async with accepting_tokens(tmp_path) as (url, node):
        made = await node.memory.update(
            lambda tx: create_token(
                tx,
                "ci",
                counting_ids(),
                stacks=("shop",),
                until=Timestamp(0),
                allowed=(),
                networks=(),
            )
        )
        fields = f"Host: d\r\nAuthorization: Bearer {made.text}\r\nX-Long: {'a' * 20_000}\r\n"
        secret = {"Name": "shop_a", "Labels": {NAMESPACE_LABEL: "shop"}, "Data": "YWJj" * 50_000}
        body = json.dumps(secret)
        reader, writer = await opened(url, tmp_path)
        writer.write(
            f"POST /secrets/create HTTP/1.1\r\n{fields}Content-Length: {len(body)}\r\n\r\n{body}"
            f"GET /secrets/shop_a HTTP/1.1\r\n{fields}Connection: close\r\n\r\n".encode()
        )
        assert re.findall(rb"HTTP/1.1 (\d+) ", await reader.read()) == [b"201", b"200"]
        writer.close()


def test_only_authenticated_clients_may_be_idle_for_long(tmp_path: Path) -> None:
    async def run() -> None:
        loop = asyncio.get_running_loop()
        async with accepting_tokens(tmp_path) as (url, node):
            made: list[Credential] = []

            def make(tx: Transaction) -> None:
                made.append(
                    create_token(
                        tx,
                        "ci",
                        counting_ids(),
                        stacks=("shop",),
                        until=Timestamp(0),
                        allowed=(),
                        networks=(),
                    )
                )

            await node.memory.update(make)
            for head in (b"", b"GET /info HTTP/1.1\r\n", b"GET /info HTTP/1.1\r\nHost: d\r\n\r\n"):
                began_s = loop.time()
                reader, writer = await opened(url, tmp_path)
                writer.write(head)
                answer = await reader.read()
                assert answer.startswith(b"HTTP/1.1 401 ") is head.endswith(b"\r\n\r\n")
                assert loop.time() - began_s < 11
                writer.close()
            reader, writer = await opened(url, tmp_path)
            for _ in range(3):
                writer.write(
                    f"GET /_ping HTTP/1.1\r\nHost: d\r\nAuthorization: Bearer {made[0].text}\r\n\r\n".encode()
                )
                assert (await reader.readuntil(b"\r\n\r\nOK")).startswith(b"HTTP/1.1 200 ")
                await asyncio.sleep(100)
            writer.write(b"GET /_ping HTTP/1.1\r\nHost: d\r\nX-Long: " + b"a" * 40_000)
            await asyncio.sleep(1)
            writer.write(f"\r\nAuthorization: Bearer {made[0].text}\r\n\r\n".encode())
            assert (await reader.readuntil(b"\r\n\r\nOK")).startswith(b"HTTP/1.1 200 ")
            writer.close()

    run_virtual(run())


@pytest.mark.parametrize("sent", [b"GET /services HTTP/1.1\r\n", b"GET /_ping HTTP/1.1\r\n\r\n"])
async def test_a_closed_connection_frees_its_tls_state_without_a_garbage_collection(
    url: str, tmp_path: Path, sent: bytes
) -> None:
    """A large heap is rarely collected, and the collector does not see OpenSSL's memory."""

    def of_server() -> int:
        return sum(type(one) is ssl.SSLObject and one.server_side for one in gc.get_objects())

    with no_garbage_collection():
        before = of_server()
        reader, writer = await opened(url, tmp_path)
        writer.write(sent)
        if sent.endswith(b"\r\n\r\n"):
            await reader.readline()
        writer.close()
        async with asyncio.timeout(10):
            await asyncio.sleep(0.05)
            while of_server() > before:
                await asyncio.sleep(0.05)
