"""Requests of foreign web pages in an administrator's browser: those with effects are refused."""

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from yarl import URL

from cluster.api.transport.tcp_endpoint import TcpEndpoint
from tests.support.all_routes import ROUTES
from tests.support.remote_engine import CONTAINER_ID, RemoteEngine, remote_engine
from tests.unit.cluster.api.api_client import SERVICE

WEBSOCKET = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
    "Sec-WebSocket-Version": "13",
}
OWN = "/v1.41/containers/own/attach/ws?stream=1"
ENCODED = "/v1.41/containers/own/%61ttach/ws?stream=1"  # which only the engine decodes
FAR = f"/v1.41/containers/{CONTAINER_ID}/attach/ws?stream=1"
EVIL = "http://evil.example"


@pytest.fixture
async def reached(tmp_path: Path) -> AsyncIterator[RemoteEngine]:
    async with remote_engine(tmp_path, tcp=(TcpEndpoint("127.0.0.1", 0),)) as found:
        yield found


async def ask(
    reached: RemoteEngine, method: str, path: str, *, is_unix: bool = False, **headers: str
) -> tuple[int, str]:
    """Send a request as a browser or program does that reaches a port of this machine."""
    host = headers.pop("Host", f"127.0.0.1:{reached.ports[0]}")
    connector = aiohttp.UnixConnector(str(reached.socket)) if is_unix else None
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        session.request(
            method,
            URL(f"http://127.0.0.1:{reached.ports[0]}{path}", encoded=True),
            json=SERVICE if method == "POST" else None,
            headers={"Host": host, **{name.replace("_", "-"): headers[name] for name in headers}},
        ) as answer,
    ):
        return answer.status, await answer.text()


def attached(reached: RemoteEngine) -> list[str]:
    """Return the requests that would have opened a container."""
    return [line for line in (*reached.here.asked, *reached.far.asked) if "ttach" in line]


@pytest.mark.parametrize("is_unix", [False, True])  # as behind ssh -L
@pytest.mark.parametrize("path", [OWN, ENCODED, FAR])
@pytest.mark.parametrize(
    "sender",
    [
        {"Origin": EVIL},
        {"Origin": "null"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": EVIL, "Sec-Fetch-Site": "cross-site"},
        {"Origin": "http://["},
    ],
)
async def test_another_page_cannot_attach_to_a_container(
    reached: RemoteEngine, path: str, sender: dict[str, str], is_unix: bool
) -> None:
    status, said = await ask(reached, "GET", path, is_unix=is_unix, **WEBSOCKET, **sender)
    assert (status, "from another page" in said) == (403, True)
    assert attached(reached) == []


@pytest.mark.parametrize("path", [OWN, ENCODED, FAR])
@pytest.mark.parametrize("has_origin", [True, False])
async def test_programs_can_attach_to_containers(
    reached: RemoteEngine, path: str, has_origin: bool
) -> None:
    # websocket-client, which docker-py uses, names the server itself
    origin = {"Origin": f"http://127.0.0.1:{reached.ports[0]}"} if has_origin else {}
    assert (await ask(reached, "GET", path, **WEBSOCKET, **origin))[0] == 200
    assert len(attached(reached)) == 1


@pytest.mark.parametrize(
    ("is_unix", "sender", "status"),
    [
        (False, {}, 201),
        (False, {"Origin": EVIL}, 403),  # a browser that sends only that
        (False, {"Sec-Fetch-Site": "same-site"}, 403),
        (False, {"Origin": EVIL, "Sec-Fetch-Site": "same-origin"}, 201),  # of a proxy's own page
        (True, {"Origin": EVIL}, 201),  # dashboards pass on what they get
        (True, {"Origin": EVIL, "X-Forwarded-Host": "other.example"}, 201),
        (True, {"Origin": EVIL, "Sec-Fetch-Site": "cross-site"}, 403),
    ],
)
async def test_another_page_cannot_create_a_service(
    reached: RemoteEngine, is_unix: bool, sender: dict[str, str], status: int
) -> None:
    found, said = await ask(reached, "POST", "/services/create", is_unix=is_unix, **sender)
    assert found == status, said


FOREIGN = ({"Sec-Fetch-Site": "cross-site"}, {"Sec-Fetch-Site": "same-site"}, {"Origin": EVIL})


@pytest.mark.parametrize("sender", FOREIGN)
@pytest.mark.with_features
async def test_another_page_cannot_send_requests_with_effects(
    reached: RemoteEngine, sender: dict[str, str]
) -> None:
    with_sizes = {"sizes": "1"}
    sent = [
        (route.method, re.sub(r"{\w+}", "own", route.pattern) + "?sizes=1&while=stopped")
        for route in ROUTES.routes
        if route.effect(with_sizes) is not None
    ]
    engines = ("/images/own/get", "/images/get?names=own", "/system/df", "/images/search?term=own")
    assert ("GET", "/stackyard/volumes/own/archive?sizes=1&while=stopped") in sent
    for method, path in (*sent, *(("GET", path) for path in engines), ("POST", "/build")):
        status, said = await ask(reached, method, path, **sender)
        assert (status, "from another page" in said or method == "HEAD") == (403, True), path
    assert reached.here.asked == []


@pytest.mark.parametrize("sender", FOREIGN)
@pytest.mark.with_features
async def test_another_page_can_send_requests_that_only_read(
    reached: RemoteEngine, sender: dict[str, str]
) -> None:
    for path in ("/services", "/nodes", "/stackyard/volumes", "/containers/own/json"):
        assert (await ask(reached, "GET", path, **sender))[0] == 200, path


@pytest.mark.parametrize(
    ("sender", "status"),
    [
        # nginx with only proxy_pass, or an older Portainer, whose own page came by HTTP
        ({"X-Forwarded-For": "10.0.0.9"}, 201),
        # Caddy and Traefik; some pass the name on without its port
        ({"X-Forwarded-For": "10.0.0.9", "X-Forwarded-Host": "ui.example:8080"}, 201),
        ({"X-Forwarded-For": "10.0.0.9", "X-Forwarded-Host": "ui.example, inner"}, 201),
        ({"X-Forwarded-For": "10.0.0.9", "X-Forwarded-Host": "other.example"}, 403),
        ({"X-Forwarded-For": "10.0.0.9", "X-Forwarded-Host": "ui.example", "Origin": "null"}, 403),
    ],
)
async def test_a_page_behind_a_proxy_makes_changes_only_under_the_proxys_name(
    reached: RemoteEngine, sender: dict[str, str], status: int
) -> None:
    sent = {"Origin": "http://ui.example:8080", "Accept-Language": "en"} | sender
    found, said = await ask(reached, "POST", "/services/create", **sent)
    assert found == status, said


@pytest.mark.parametrize("path", [OWN, FAR])
@pytest.mark.parametrize(
    ("sender", "status"),
    [
        ({"X-Forwarded-Host": "ui.example"}, 200),
        ({"Host": "ui.example"}, 200),
        ({"Host": "ui.example", "Origin": EVIL}, 403),
        ({"X-Forwarded-Host": "ui.example", "Origin": EVIL}, 403),
        ({"X-Forwarded-For": "10.0.0.9"}, 403),  # the origin of the page is unknown
    ],
)
async def test_a_page_behind_a_proxy_attaches_only_under_the_proxys_name(
    reached: RemoteEngine, path: str, sender: dict[str, str], status: int
) -> None:
    sent = {"Origin": "https://ui.example", "Accept-Language": "en"} | sender
    assert (await ask(reached, "GET", path, **WEBSOCKET, **sent))[0] == status


async def test_a_preflight_for_proxy_headers_is_refused(reached: RemoteEngine) -> None:
    asked = {"Access-Control-Request-Method": "POST"}
    asked["Access-Control-Request-Headers"] = "x-forwarded-for"
    assert (await ask(reached, "OPTIONS", "/services/create", Origin=EVIL, **asked))[0] == 403


@pytest.mark.parametrize(
    ("host", "sender"),
    [
        ("ui.example", {}),
        ("ui.example:8443", {"Sec-Fetch-Site": "same-origin"}),
        ("ui.example:8443", {"Origin": "https://ui.example:8443"}),
    ],
)
async def test_a_proxy_may_pass_on_its_own_host_name(
    reached: RemoteEngine, host: str, sender: dict[str, str]
) -> None:
    browser = {"Accept-Language": "en"} | sender
    assert (await ask(reached, "GET", "/services", Host=host, **browser))[0] == 200


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("evil.example:2375", 403),
        ("evil.example.:2375", 403),
        ("evil.example:x", 403),
        ("[", 403),
        ("127.0.0.1", 200),
        ("[::1]:2375", 200),
        ("localhost:2375", 200),
        ("h1", 200),
    ],
)
async def test_a_browser_is_refused_under_a_foreign_host_name(
    reached: RemoteEngine, host: str, status: int
) -> None:
    browser = {"Accept-Language": "en"}
    assert (await ask(reached, "GET", "/services", Host=host, **browser))[0] == status
    assert (await ask(reached, "GET", "/services", Host=host))[0] == 200  # a program


async def test_a_refused_websocket_of_a_foreign_page_is_closed(reached: RemoteEngine) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", reached.ports[0])
    fields = "".join(f"{name}: {value}\r\n" for name, value in WEBSOCKET.items())
    writer.write(f"GET {OWN} HTTP/1.1\r\nHost: x\r\nOrigin: {EVIL}\r\n{fields}\r\n".encode())
    assert (await reader.read()).startswith(b"HTTP/1.1 403 ")
    writer.close()
