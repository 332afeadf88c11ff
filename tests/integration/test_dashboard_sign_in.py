"""Signing in to the page, and requests of other pages, in Chromium."""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from http.server import HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import aiohttp
import pytest

from cluster.api.transport.tcp_endpoint import TcpEndpoint
from stack.engine.connection import Connection
from stack.engine.dashboard_relay import DashboardRelay
from stack.engine.endpoint import Endpoint
from tests.support.remote_engine import remote_engine
from tests.unit.cluster.api.callers.dashboard_browser import Browser
from tests.unit.cluster.api.token_endpoint import accepting_tokens
from tools.support.browser import chromium

if TYPE_CHECKING:
    from playwright.sync_api import Response

LIMIT_S = 30


class Manager(NamedTuple):
    """Where a manager serves the page, a read-only token for it, and how to remove that."""

    url: str
    token: str
    remove_token: Callable[[], None]


@contextmanager
def served[T](
    opened: AbstractAsyncContextManager[T],
) -> Iterator[tuple[T, asyncio.AbstractEventLoop]]:
    """Serve in a thread with a loop of its own: Playwright needs this one."""
    found: list[T] = []
    is_ready, loop = threading.Event(), asyncio.new_event_loop()
    is_over = asyncio.Event()

    async def serve() -> None:
        async with opened as made:
            found.append(made)
            is_ready.set()
            await is_over.wait()

    thread = threading.Thread(target=loop.run_until_complete, args=(serve(),))
    thread.start()
    try:
        assert is_ready.wait(LIMIT_S)
        yield found[0], loop
    finally:
        loop.call_soon_threadsafe(is_over.set)
        thread.join()
        loop.close()


@asynccontextmanager
async def with_token(directory: Path) -> AsyncIterator[tuple[str, str, Browser]]:
    """A manager in memory and a read-only token for it."""
    async with accepting_tokens(directory) as (url, node), aiohttp.ClientSession() as session:
        client = Browser(session, url, node)
        yield url, await client.token("tv"), client


@pytest.fixture
def manager(tmp_path: Path) -> Iterator[Manager]:
    with served(with_token(tmp_path)) as ((url, token, client), loop):

        def remove() -> None:
            asyncio.run_coroutine_threadsafe(client.remove("tv"), loop).result(LIMIT_S)

        yield Manager(url, token, remove)


def test_a_pasted_token_opens_the_dashboard_until_it_is_removed(manager: Manager) -> None:
    with chromium() as browser:
        context = browser.new_context(ignore_https_errors=True)
        page = context.new_page()
        page.goto(f"{manager.url}/ui/")
        page.get_by_label("Token").fill("stk_wrong")
        page.keyboard.press("Enter")
        page.get_by_text("invalid deploy token").wait_for()
        page.get_by_label("Token").fill(manager.token)
        page.keyboard.press("Enter")
        page.get_by_text("token tv, read-only").wait_for()
        assert page.evaluate("document.cookie") == ""
        page.reload()
        page.get_by_text("token tv, read-only").wait_for()
        manager.remove_token()
        page.get_by_text("Your session has ended").wait_for()
        page.reload()
        page.get_by_label("Token").wait_for()
        context.close()


@pytest.fixture
def relay(manager: Manager, tmp_path: Path) -> Iterator[DashboardRelay]:
    """What ``stack dashboard`` serves."""
    made = DashboardRelay(Connection(Endpoint("unix", str(tmp_path / "stackd.sock"))))
    thread = threading.Thread(target=made.serve_forever)
    thread.start()
    yield made
    made.shutdown()
    thread.join()
    made.server_close()


@pytest.fixture
def other_port() -> Iterator[str]:
    """A foreign page on this machine; for browsers it is of the same site."""
    with HTTPServer(("127.0.0.1", 0), SimpleHTTPRequestHandler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/nothing"
        server.shutdown()
        thread.join()


def test_requests_of_a_page_at_another_port_are_refused(
    relay: DashboardRelay, other_port: str
) -> None:
    root = f"http://127.0.0.1:{relay.server_port}"
    with chromium() as browser:
        page = browser.new_page()
        page.goto(relay.url)
        page.get_by_text("Nodes up").wait_for()
        page.goto(other_port)
        found: list[tuple[str, int]] = []

        def note(response: Response) -> None:
            if response.url.startswith(root):
                found.append((response.request.method, response.status))

        page.on("response", note)
        for method in ("GET", "POST"):
            ask = f"fetch('{root}/nodes', {{method: '{method}', mode: 'no-cors', credentials: 'include'}})"
            page.evaluate(f"{ask}.then(() => null)")
        page.wait_for_timeout(200)
        # without the cookie, which browsers do send here, it would be a 401
        assert found == [("GET", 403), ("POST", 403)]


def test_a_page_at_another_port_cannot_open_a_websocket(tmp_path: Path, other_port: str) -> None:
    """For a WebSocket Chromium sends only the origin of the page, without a preflight."""
    open_socket = """address => new Promise(done => {
        const socket = new WebSocket(address);
        socket.onerror = socket.onopen = () => done(null);
    })"""
    with (
        served(remote_engine(tmp_path, tcp=(TcpEndpoint("127.0.0.1", 0),))) as (reached, _),
        chromium() as browser,
    ):
        place = f"127.0.0.1:{reached.ports[0]}"
        page = browser.new_page()
        asked = []
        for origin in (other_port, f"http://{place}/_ping"):
            page.goto(origin)
            page.evaluate(open_socket, f"ws://{place}/v1.41/containers/own/attach/ws")
            asked.append("GET containers/own/attach/ws" in reached.here.asked)
        assert asked == [False, True]
