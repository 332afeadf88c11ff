"""The page's files and its session, as a browser gets them."""

import gzip

import pytest
from yarl import URL

from stack.engine_api.well_known import PAGE_HEADER
from tests.unit.cluster.api.api_client import Client


async def test_the_dashboard_has_a_strict_content_security_policy(api: Client) -> None:
    async with api.session.get("http://d/ui/") as answer:
        text = await answer.text()
        headers = answer.headers
    assert answer.status == 200
    assert "<title>Stackyard</title>" in text
    assert headers["Content-Type"] == "text/html; charset=utf-8"
    assert "default-src 'none'; script-src 'self'" in headers["Content-Security-Policy"]
    assert headers["X-Content-Type-Options"] == "nosniff"


async def test_a_library_is_compressed_and_cached(api: Client) -> None:
    url = "http://d/ui/vendor/preact.js"
    async with api.session.get(url, headers={"Accept-Encoding": "identity"}) as answer:
        plain = await answer.read()
    assert answer.headers["Content-Type"] == "text/javascript; charset=utf-8"
    api.session._auto_decompress = False
    async with api.session.get(url, headers={"Accept-Encoding": "gzip, br"}) as answer:
        squeezed = await answer.read()
    assert len(squeezed) < len(plain) / 2
    assert gzip.decompress(squeezed) == plain
    known = {"If-None-Match": answer.headers["ETag"]}
    async with api.session.get(url, headers=known) as answer:
        assert (answer.status, await answer.read()) == (304, b"")


@pytest.mark.parametrize(
    "path",
    [
        "/ui/../dashboard_files.py",
        "/ui/%2e%2e/dashboard_files.py",
        "/ui/..%2fdashboard_files.py",
        "/ui//etc/passwd",
        "/ui/vendor",
        "/ui/vendor/",
        "/ui/app.py",
    ],
)
async def test_other_paths_are_not_found(api: Client, path: str) -> None:
    async with api.session.get(URL(f"http://d{path}", encoded=True)) as answer:
        assert answer.status == 404


async def test_a_user_of_the_socket_has_a_session_without_signing_in(manager: Client) -> None:
    async with manager.session.get("http://d/ui/session", headers={PAGE_HEADER: "1"}) as answer:
        user = await answer.json()
    assert (answer.status, user["CanWrite"]) == (200, True)
    assert user["Name"].startswith("user ")
    status, _ = await manager("GET", "/ui/session")
    assert status == 401


async def test_a_node_without_a_cluster_has_no_session(api: Client) -> None:
    async with api.session.get("http://d/ui/session", headers={PAGE_HEADER: "1"}) as answer:
        assert answer.status == 503
        assert "not a swarm manager" in (await answer.json())["message"]
