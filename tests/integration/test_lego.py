"""The real lego, in its container, with an authority that refuses orders and asks it to wait."""

import asyncio
import socket
import ssl
import time
from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from aiohttp import web

from cluster.ca.authority import new_key_and_request
from cluster.ca.credentials import in_sec1
from cluster.errors import Unavailable
from cluster.features.proxy import storage
from cluster.features.proxy.attempts import RATE_LIMIT_PAUSE_S
from cluster.features.proxy.issuer import Issuer
from cluster.features.proxy.lego import DNS_TIMEOUT_S, DnsOrder, order_with_lego
from cluster.model.units import SECOND_NS
from cluster.network.kernel import namespaces
from cluster.runtime.task_group import results_of, run_beside
from stack.engine_api.dns_challenge import LEGO_IMAGE, parse_dns_settings
from tests.integration.conftest import RealEngine
from tests.support.lego_image import import_lego
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.features.proxy.proxied_projects import UP, add_nodes, project
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop
from tools.support.builders import counting_ids
from tools.support.certificates import TestAuthority

__all__ = ["shop"]

HERE = "127.0.0.1"
SECRET = "hush-hush"
SETTINGS = f"PROVIDER=exec\nZONES=corp.test\nEXEC_PATH=true\nTOKEN={SECRET}\n"
WAIT_S = 12_000


class RefusingAuthority:
    """Answers each new order with status 429, a `problem` and the header Retry-After."""

    def __init__(self, url: str, root: Path) -> None:
        self.url = url
        self.root = root
        self.problem: dict[str, str] = {}
        self.waits_s: list[int] = []  # before those of `WAIT_S`
        self.orders = 0

    async def answer(self, request: web.BaseRequest) -> web.Response:
        headers = {"Replay-Nonce": "once", "Location": f"{self.url}/account"}
        if request.path == "/newOrder":
            self.orders += 1
            headers["Retry-After"] = str(self.waits_s.pop(0) if self.waits_s else WAIT_S)
            return web.json_response({**self.problem, "status": 429}, status=429, headers=headers)
        urls = {name: f"{self.url}/{name}" for name in ("newNonce", "newAccount", "newOrder")}
        return web.json_response(urls, headers=headers)


@pytest.fixture(scope="module", autouse=True)
def image(real_engine: RealEngine, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    import_lego(real_engine._lab, [1], tmp_path_factory.mktemp("lego") / "lego.tar")
    yield
    real_engine.enter("docker", "rmi", "--force", LEGO_IMAGE)


@pytest.fixture
async def authority(engine: RealEngine, tmp_path: Path) -> AsyncIterator[RefusingAuthority]:
    """It has the same address for the test and for the engine's host."""
    files = TestAuthority("authority").fill(tmp_path / "tls", address=HERE)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files / "cert.pem", files / "key.pem")
    here = socket.create_server((HERE, 0))
    with namespaces.inside(engine._host.label):
        there = socket.create_server(here.getsockname())
    refusing = RefusingAuthority(f"https://{HERE}:{here.getsockname()[1]}", files / "ca.pem")
    runner = web.ServerRunner(web.Server(refusing.answer))
    await runner.setup()
    for listener in (here, there):
        await web.SockSite(runner, listener, ssl_context=context).start()
    yield refusing
    await runner.cleanup()


@pytest.mark.parametrize("names_its_end", [True, False])
async def test_a_rate_limit_is_named_at_once_and_its_pause_is_stored(
    shop: Shop, engine: RealEngine, authority: RefusingAuthority, names_its_end: bool
) -> None:
    clock = ManualClock(time.time_ns())
    reason = "too many certificates (50) already issued"
    if names_its_end:
        end = datetime.fromtimestamp(clock.now() // SECOND_NS + WAIT_S, UTC)
        reason += f", retry after {end:%F %T} UTC"
    authority.problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": reason}
    Path("dns.env").write_text(SETTINGS)
    await add_nodes(shop, "manager")
    ca_options = ("--ca", f"{authority.url}/dir", "--ca-root", str(authority.root))
    await shop(*UP, *ca_options, "--dns", "dns.env")
    names = ("a.corp.test", "b.corp.test")
    await shop(*DEPLOY, file=project(web=names[0], api=names[1]))
    manager = SimpleNamespace(
        store=shop.node.store(), clock=clock, new_id=counting_ids("s"), engine_socket=engine.socket
    )

    async def lead() -> int:
        """Let a new leader order both names at once, and return the number of orders so far."""
        issuer = Issuer(manager, lambda: asyncio.sleep(0))
        async with asyncio.timeout(60):
            await results_of(map(issuer.renew, names))
        return authority.orders

    assert await lead() == 2
    for name in names:
        last = storage.last_attempt(shop.state, storage.authority_of(shop.state), name)
        assert last.error == f"a rate limit of the certificate authority is reached: {reason}"
        assert last.retry_after_s == (WAIT_S if names_its_end else 0)
    assert not engine.containers()
    clock.advance((WAIT_S if names_its_end else RATE_LIMIT_PAUSE_S) - 1)
    assert await lead() == 2
    clock.advance(1)
    assert await lead() == 4


async def test_after_its_time_limit_the_end_of_legos_output_is_kept_without_secrets(
    engine: RealEngine, authority: RefusingAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority.problem = {"type": "about:blank", "detail": f"{SECRET} is too busy"}
    authority.waits_s = [1, 1]
    ca = storage.Ca("key", "account", f"{authority.url}/dir", roots=authority.root.read_text())
    key, csr = new_key_and_request("a.corp.test")
    account = (f"{authority.url}/account", in_sec1(key.encode()))
    order = DnsOrder(parse_dns_settings(SETTINGS), ca, *account, csr)

    async def let_time_pass() -> None:
        while authority.orders < 3:
            await asyncio.sleep(0.05)
        loop = asyncio.get_running_loop()
        monkeypatch.setattr(loop, "time", lambda: time.monotonic() + DNS_TIMEOUT_S)

    with pytest.raises(Unavailable, match=r"took over half an hour: .*\$TOKEN is too busy"):
        await run_beside(order_with_lego(engine.socket, order), let_time_pass())
    assert not engine.containers()
