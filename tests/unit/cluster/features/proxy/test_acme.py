"""The ACME client with a server that fails in ways in which Pebble does not."""

import asyncio
import json
import ssl
import threading
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import josepy
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.ca.authority import new_key_and_request
from cluster.errors import Unavailable
from cluster.features.proxy import acme_network
from cluster.features.proxy.acme import Account
from cluster.features.proxy.acme_network import Transport
from cluster.features.proxy.storage import Ca
from tools.support.certificates import TestAuthority
from tools.support.free_port import free_port


class Server:
    """Opens any account, and gives each new order the next of its `refusals`."""

    def __init__(self, files: Path) -> None:
        self.files = files
        self.url = ""
        self.refusals: list[web.Response] = []
        self.orders: list[dict] = []
        self.has_order = asyncio.Event()

    async def answer(self, request: web.BaseRequest) -> web.Response:
        if request.path == "/newOrder":
            self.orders.append(json.loads(josepy.b64decode((await request.json())["payload"])))
            self.has_order.set()
            return self.refusals.pop(0)
        names = ("newNonce", "newAccount", "newOrder", "renewalInfo")
        headers = {"Replay-Nonce": "once", "Location": f"{self.url}/account"}
        return web.json_response({name: f"{self.url}/{name}" for name in names}, headers=headers)

    async def order(self, old: bytes = b"", roots: str = "") -> None:
        ca = Ca("key", "account", self.url, roots=roots or (self.files / "ca.pem").read_text())
        key, csr = new_key_and_request("a.test")
        with closing(Transport(ca.roots)) as transport:
            account = Account(ca, key.encode(), transport)
            await account.open()
            await account.order("a.test", csr, "http-01", None, old)


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    server = Server(TestAuthority().fill(tmp_path / "tls", address="127.0.0.1"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(server.files / "cert.pem", server.files / "key.pem")
    listener = RawTestServer(server.answer)
    await listener.start_server(ssl=context)
    server.url = f"https://127.0.0.1:{listener.port}"
    yield server
    await listener.close()


def refusal(status: int, detail: str, wait_s: int = 0, code: str = "malformed") -> web.Response:
    problem = {"type": f"urn:ietf:params:acme:error:{code}", "detail": detail}
    return web.json_response(problem, status=status, headers={"Retry-After": str(wait_s)})


async def test_a_cancelled_order_ends_its_thread_without_a_further_request(server: Server) -> None:
    server.refusals = [refusal(503, "busy", wait_s=10), refusal(400, "too late")]
    order = asyncio.ensure_future(server.order())
    await server.has_order.wait()
    [thread] = (thread for thread in threading.enumerate() if thread.name == "acme")
    assert thread.daemon
    order.cancel()
    await asyncio.wait([order])
    await asyncio.to_thread(thread.join, 5)
    assert not thread.is_alive()
    assert len(server.orders) == 1


@pytest.mark.parametrize("status", [409, 500])
async def test_an_order_is_made_anew_if_it_may_not_name_the_old_certificate(
    server: Server, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(acme_network, "_REPEAT_PAUSES_S", ())
    server.refusals = [refusal(status, "already replaced"), refusal(403, "not für you")]
    with pytest.raises(Unavailable, match=r"^not für you$"):
        await server.order((server.files / "cert.pem").read_bytes())
    assert ["replaces" in order for order in server.orders] == [True, False]


@pytest.mark.parametrize("status", [429, 503])
async def test_no_order_follows_a_demand_to_wait(server: Server, status: int) -> None:
    server.refusals = [refusal(status, "too many", wait_s=5000)]
    with pytest.raises(Unavailable, match=r"^too many$"):
        await server.order((server.files / "cert.pem").read_bytes())
    assert len(server.orders) == 1


async def test_several_nonces_in_a_row_may_be_rejected(server: Server) -> None:
    server.refusals = [refusal(400, "stale", code="badNonce") for _ in range(3)]
    server.refusals.append(web.Response(status=404, text="<html>"))
    with pytest.raises(Unavailable, match=r"/newOrder responds with status 404$"):
        await server.order()


async def test_only_the_given_roots_are_trusted(
    server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(server.files / "ca.pem"))
    other = TestAuthority("other").fill(tmp_path / "other") / "ca.pem"
    with pytest.raises(Unavailable, match=r"^cannot reach https://\S+ \S+ \S+ certificate verify"):
        await server.order(roots=other.read_text())


async def test_a_closed_port_is_named(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acme_network, "_REPEAT_PAUSES_S", (0,))
    server.url = f"https://127.0.0.1:{free_port()}/dir"
    with pytest.raises(Unavailable, match=rf"^cannot reach {server.url}: .*Connection refused$"):
        await server.order()
