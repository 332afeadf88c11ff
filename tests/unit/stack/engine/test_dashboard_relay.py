"""The relay of ``stack dashboard`` between a real browser's requests and a real server."""

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from threading import Thread
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from stack.engine.connection import Connection
from stack.engine.dashboard_relay import DashboardRelay
from stack.engine.endpoint import Endpoint
from stack.engine_api.well_known import CSRF_HEADER, PAGE_HEADER

PAGE = '<link href="gone.js"><link href="views/a.js"><script src="app.js"></script>'


class Api:
    """A server on a unix socket that returns the requests it got."""

    def __init__(self) -> None:
        self.heads: list[dict[str, str]] = []
        self.connections: set[Any] = set()
        self.open_streams = 0
        self.file_requests: list[tuple[str, Any]] = []

    async def answer(self, request: web.Request) -> web.StreamResponse:
        self.heads.append(dict(request.headers))
        self.connections.add(request.transport)
        if request.path == "/ui/session":
            return web.json_response({"Name": "user me", "CsrfToken": ""})
        if request.path.startswith("/ui/"):
            return self.file(request)
        if request.path == "/refused":
            return web.json_response({"message": "unknown token"}, status=401)
        if request.path == "/events":
            return await self.stream(request)
        if request.path == "/broken":
            response = web.StreamResponse(headers={"Content-Length": "100"})
            await response.prepare(request)
            await response.write(b"half")
            assert request.transport is not None
            request.transport.close()
            return response
        body = await request.text()
        headers = {"Set-Cookie": "a=b", "X-Said": "yes"}
        return web.Response(
            status=299, text=f"{request.method} {request.path_qs} {body}", headers=headers
        )

    def file(self, request: web.Request) -> web.Response:
        self.file_requests.append((request.path, request.transport))
        if request.path == "/ui/":
            return web.Response(text=PAGE)
        if request.path == "/ui/gone.js":
            return web.Response(status=404)
        headers = {"Set-Cookie": "a=b", "X-Frame-Options": "DENY"}
        return web.Response(text=f"request {len(self.file_requests)}", headers=headers)

    async def stream(self, request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        self.open_streams += 1
        try:
            await response.write(b"first\n")
            await asyncio.Event().wait()
        finally:
            self.open_streams -= 1
        return response


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    served = Api()
    application = web.Application()
    application.router.add_route("*", "/{path:.*}", served.answer)
    runner = web.AppRunner(application, handler_cancellation=True)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "api.sock")).start()
    yield served
    await runner.cleanup()


@pytest.fixture
async def relay(api: Api, tmp_path: Path) -> AsyncIterator[DashboardRelay]:
    made = DashboardRelay(Connection(Endpoint("unix", str(tmp_path / "api.sock"), token="stk_a_b")))
    thread = Thread(target=made.serve_forever)
    thread.start()
    yield made
    await asyncio.to_thread(made.shutdown)
    thread.join()
    await asyncio.to_thread(made.server_close)


class Browser:
    """Keeps the cookie, and sends it to any server that asks for it."""

    def __init__(self, session: aiohttp.ClientSession, relay: DashboardRelay) -> None:
        self.session = session
        self.root = f"http://127.0.0.1:{relay.server_port}"

    async def __call__(
        self, method: str, path: str, body: str | None = None, **headers: str
    ) -> tuple[int, str]:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        async with self.session.request(
            method, f"{self.root}{path}", data=body, headers=named
        ) as answer:
            return answer.status, await answer.text()


@pytest.fixture
async def new_browser(relay: DashboardRelay) -> AsyncIterator[Browser]:
    async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as session:
        yield Browser(session, relay)


@pytest.fixture
async def browser(new_browser: Browser, relay: DashboardRelay) -> Browser:
    """A browser that has opened the printed address."""
    async with new_browser.session.get(relay.url) as answer:
        assert answer.status == 200
        assert answer.headers["Set-Cookie"].endswith("; Path=/; HttpOnly; SameSite=Strict")
        assert 'url=/ui/"' in await answer.text()
    return new_browser


async def test_the_printed_address_works_only_once(
    new_browser: Browser, relay: DashboardRelay, api: Api
) -> None:
    for path in ("/ui/", "/nodes", "/ui/session", "/ui/?key=guess"):
        assert (await new_browser("GET", path))[0] == 401
    assert (await new_browser("GET", relay.url.removeprefix(new_browser.root)))[0] == 200
    assert (await new_browser("GET", "/nodes"))[0] == 299
    new_browser.session.cookie_jar.clear()
    assert (await new_browser("GET", relay.url.removeprefix(new_browser.root)))[0] == 401
    assert len(api.heads) == 1


async def test_requests_have_the_users_credentials_and_no_headers_of_the_browser(
    browser: Browser, api: Api
) -> None:
    status, text = await browser("GET", "/services?filters=%7B%22a%22%3A1%7D", Referer="x")
    assert (status, text) == (299, "GET /services?filters=%7B%22a%22:1%7D ")
    [head] = api.heads
    assert (head["Authorization"], head[PAGE_HEADER]) == ("Bearer stk_a_b", "1")
    assert not {"Cookie", "Origin", "Referer"} & set(head)


async def test_the_files_of_the_page_come_with_it_on_one_connection_and_serve_once(
    browser: Browser, api: Api
) -> None:
    assert await browser("GET", "/ui/") == (200, PAGE)
    paths = [path for path, _ in api.file_requests]
    assert paths == ["/ui/", "/ui/gone.js", "/ui/views/a.js", "/ui/app.js"]
    assert len({connection for _, connection in api.file_requests[1:]}) == 1
    async with browser.session.get(f"{browser.root}/ui/app.js") as answer:
        assert await answer.text() == "request 4"
        assert answer.headers["X-Frame-Options"] == "DENY"
        assert "Set-Cookie" not in answer.headers
    assert await browser("GET", "/ui/app.js") == (200, "request 5")
    assert (await browser("GET", "/ui/gone.js"))[0] == 404
    await browser("GET", "/ui/")
    assert await browser("GET", "/ui/views/a.js") == (200, "request 9")


async def test_a_change_needs_the_csrf_token(browser: Browser, api: Api) -> None:
    status, text = await browser("POST", "/nodes/a/update", "{}")
    assert (status, "X-Csrf-Token" in text) == (403, True)
    assert not api.heads
    status, text = await browser("GET", "/ui/session")
    token = text.partition('"CsrfToken": "')[2].partition('"')[0]
    assert status == 200
    assert len(token) > 40
    answer = await browser("POST", "/nodes/a/update", "{}", **{CSRF_HEADER: token})
    assert answer == (299, "POST /nodes/a/update {}")


@pytest.mark.parametrize(
    "headers",
    [
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": "null"},
        {"Host": "evil.example"},
        {"Host": "127.0.0.1.evil.example"},
        {"Host": ""},
    ],
)
async def test_requests_of_other_pages_are_refused(
    browser: Browser, api: Api, headers: dict[str, str]
) -> None:
    assert (await browser("GET", "/nodes", **headers))[0] == 403
    assert not api.heads


async def test_invalid_cookies_of_other_programs_are_ignored(
    new_browser: Browser, relay: DashboardRelay
) -> None:
    cookies = f'a={{"b": [1]}}; bad name; {relay.cookie_name}={relay.cookie}; c="'
    assert (await new_browser("GET", "/nodes", Cookie=cookies))[0] == 299


async def test_an_unauthenticated_browser_gets_a_readable_message(new_browser: Browser) -> None:
    status, text = await new_browser("GET", "/ui/?key=used", Accept="text/html,*/*")
    assert (status, text[:15]) == (401, "<!doctype html>")
    assert "which works once, or run &#x27;stack dashboard&#x27; again" in text
    assert (await new_browser("GET", "/ui/?key=used"))[1].startswith('{"message": ')


async def test_a_removed_colleague_gets_a_readable_message(browser: Browser) -> None:
    status, text = await browser("GET", "/refused", Accept="text/html,*/*")
    assert (status, text[:15]) == (401, "<!doctype html>")
    assert "ask an administrator for a new one" in text
    assert (await browser("GET", "/refused"))[1].startswith('{"message": ')


async def test_the_dashboard_works_through_a_forwarded_port(browser: Browser) -> None:
    """As with ``ssh -L 9000:127.0.0.1:…``."""
    async with browser.session.get(
        f"{browser.root}/nodes", headers={"Host": "localhost:9000"}
    ) as answer:
        assert answer.status == 299


async def test_a_stream_is_relayed_at_once_and_ends_with_the_browser(
    browser: Browser, api: Api
) -> None:
    async with browser.session.get(f"{browser.root}/events") as answer:
        assert await asyncio.wait_for(answer.content.readline(), 5) == b"first\n"
        assert api.open_streams == 1
        answer.close()
    async with asyncio.timeout(5):
        while api.open_streams:
            await asyncio.sleep(0.01)


async def test_connections_to_the_server_are_reused(browser: Browser, api: Api) -> None:
    for _ in range(5):
        assert (await browser("GET", "/nodes"))[0] == 299
    assert len(api.connections) == 1


async def test_an_incomplete_response_does_not_look_complete(browser: Browser) -> None:
    with pytest.raises(aiohttp.ClientPayloadError):
        await browser("GET", "/broken")


async def test_an_unreachable_server_is_named(browser: Browser, relay: DashboardRelay) -> None:
    relay.upstream.client.endpoint = Endpoint("unix", "/nowhere.sock")
    status, text = await browser("GET", "/nodes")
    assert (status, "cannot reach unix:///nowhere.sock: No such file" in text) == (502, True)


@pytest.mark.skipif(os.getuid() != 0, reason="only root can ask as somebody else")
async def test_other_users_of_the_machine_are_refused(relay: DashboardRelay) -> None:
    script = (
        "import os, socket, sys\n"
        "os.setuid(int(sys.argv[2]))\n"
        "_, _, address, path = sys.argv[1].split('/', 3)\n"
        "host, port = address.split(':')\n"
        "opened = socket.socket()\n"
        "opened.connect((host, int(port)))\n"
        "opened.sendall(f'GET /{path} HTTP/1.1\\r\\nHost: {host}\\r\\n\\r\\n'.encode())\n"
        "print(opened.recv(100).split()[1].decode())\n"
    )

    async def asked(uid: int) -> str:
        command = [sys.executable, "-c", script, relay.url, str(uid)]
        return await asyncio.to_thread(subprocess.check_output, command, text=True)

    assert await asked(65534) == "403\n"
    assert await asked(0) == "200\n"


@pytest.fixture
async def no_route(relay: DashboardRelay, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An `ssh` that leads to the server, unless the returned file exists."""
    script = (
        "#!/bin/sh\n"
        f"test -e {tmp_path}/closed && {{ echo no route >&2; exit 255; }}\n"
        f"exec {sys.executable} -m stack -H unix://{tmp_path}/api.sock system dial-stdio\n"
    )
    (tmp_path / "ssh").write_text(script)
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    relay.upstream.client.endpoint = Endpoint("ssh", "far-away")
    return tmp_path / "closed"


async def test_a_failed_ssh_login_fails_all_waiting_requests(
    browser: Browser, no_route: Path
) -> None:
    no_route.touch()
    async with asyncio.TaskGroup() as group:
        asked = [group.create_task(browser("GET", "/nodes")) for _ in range(6)]
    assert {task.result()[0] for task in asked} == {502}
    assert "ssh failed: no route" in asked[-1].result()[1]
    no_route.unlink()
    assert (await browser("GET", "/nodes"))[0] == 299
