"""`stack alert` against the real API, and a receiver on the loopback interface."""

import asyncio
import io
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.features.alerts import leader
from stack.cli.main import run


@pytest.fixture
async def hook():
    seen = SimpleNamespace(requests=[], status=204, body=None)

    async def handle(request):
        seen.requests.append((request.method, await request.text()))
        assert ("X-Template" in request.headers) == request.body_exists, "or ntfy refuses it"
        if seen.status == "garbage":
            request.transport.write(b"garbage\r\n\r\n")
        if isinstance(seen.status, str):
            await asyncio.Event().wait()
        return web.Response(status=seen.status, text=seen.body, headers={"Location": "/other"})

    async with RawTestServer(handle) as server:
        seen.url = f"http://ann:hunter2@127.0.0.1:{server.port}/hunter2"
        yield seen


@pytest.fixture
def stack(manager, tmp_path, capsys):
    async def command(*words, code=0):
        ended = await asyncio.to_thread(run, ["-H", f"unix://{tmp_path}/stackd.sock", *words])
        said = "".join(capsys.readouterr())
        assert ended == code, said
        assert "hunter2" not in said
        return said

    return command


async def test_a_receiver_is_added_tested_and_removed_and_its_url_is_never_shown(
    stack, hook, manager, monkeypatch
):
    assert "no receivers" in await stack("alert", "test", code=1)
    await stack("alert", "add", hook.url)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{hook.url}\n".encode())))
    await stack("alert", "add", "-")
    await stack("alert", "add", "--heartbeat", f"{hook.url}/beat")
    assert [method for method, _ in hook.requests] == ["POST", "POST", "GET"]
    assert "This is a test" in hook.requests[0][1]
    assert await stack("alert", "ls", "-q") == "127.0.0.1\n127.0.0.1-2\n"
    assert "hunter2" not in str(await manager("GET", "/swarm"))

    hook.status = 500
    await stack("alert", "test", code=1)
    assert "status 500" in await stack("alert", "ls")
    hook.status = 200
    await stack("alert", "test")
    assert "status 500" not in await stack("alert", "ls")

    assert "stack alert ls" in await stack("alert", "rm", hook.url, code=1)
    await stack("alert", "rm", "127.0.0.1")
    assert await stack("alert", "ls", "-q") == "127.0.0.1-2\n"
    audit = await stack("audit")
    assert (audit.count("alert add"), audit.count("alert rm")) == (2, 1)


@pytest.mark.parametrize(
    ("status", "reason"),
    [(404, "status 404"), (307, "status 307"), ("hang", "did not respond"), ("garbage", "failed")],
)
async def test_a_receiver_that_fails_the_test_is_not_added(
    stack, hook, monkeypatch, status, reason
):
    hook.status = status
    if status == "hang":
        monkeypatch.setattr(leader, "TIMEOUT_S", 0.1)
    assert reason in await stack("alert", "add", hook.url, code=1)
    assert len(hook.requests) <= 1
    assert await stack("alert", "ls", "-q") == ""


async def test_a_heartbeat_url_that_belongs_to_no_check_is_an_error(stack, hook):
    hook.status = 200
    hook.body = "OK (not found)"
    assert "no check has this URL" in await stack("alert", "add", "--heartbeat", hook.url, code=1)
    hook.body = "OK"
    assert "that the test has arrived" in await stack("alert", "add", "--heartbeat", hook.url)
    hook.body = "OK (not found)"  # the check has been deleted
    await stack("alert", "test", code=1)
    assert "no check has this URL" in await stack("alert", "ls")


async def test_invalid_urls_and_an_eleventh_receiver_are_refused(stack, hook):
    for url in ("hunter2", "http://", hook.url.replace("http", "ftp"), hook.url + "x" * 2000):
        assert "http(s)://HOST/PATH" in await stack("alert", "add", url, code=1)
    for number in range(10):
        await stack("alert", "add", f"{hook.url}/{number}")
    assert "10 receivers" in await stack("alert", "add", hook.url, code=1)
