"""How a real Caddy keeps connections, lets requests wait, compresses, and counts failures."""

import asyncio
from collections import Counter
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp import web

from cluster.features.proxy import rules
from cluster.features.proxy.failures.leader import FailureWatch
from cluster.features.proxy.failures.node import read_sample
from stack.engine_api.proxy import REUSE_S
from tests.integration.proxy_site import HERE, site
from tests.support.proxy_leader import start_replica
from tests.unit.cluster.rules.shop_project import shop
from tools.lab.cluster import wait_for
from tools.support.free_port import free_port

__all__ = ["shop", "site"]

PAGE = "<p>A page with many words.</p>" * 100


class Application:
    """A server whose queries choose its responses, and which notes what arrives."""

    def __init__(self, site):
        self.site = site
        self.port = free_port()
        self.arrivals = Counter()
        self.connections = []
        self.may_go_on = asyncio.Semaphore(0)

    async def start(self):
        runner = web.ServerRunner(web.Server(self.respond), shutdown_timeout=0.1)
        await runner.setup()
        self.site.stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, HERE, self.port).start()

    async def respond(self, request):
        self.arrivals[request.path] += 1
        self.connections.append(request.transport)
        headers = {"Content-Type": "text/html", **request.query}
        tag = headers.get("ETag", '"1"')
        if request.headers.get("If-None-Match") == tag:
            return web.Response(status=304, headers={"ETag": tag})
        if request.headers.get("If-Match", tag) != tag or tag not in request.headers.get("If", tag):
            return web.Response(status=412)
        if request.path == "/crash":
            request.transport.abort()
        if request.path == "/hang":
            await self.may_go_on.acquire()
        if request.path != "/stream":
            body = await request.read() or PAGE.encode()
            return web.Response(body=body, status=int(headers.pop("status", 200)), headers=headers)
        response = web.StreamResponse(headers=headers)
        await response.prepare(request)
        for _ in range(2):
            await self.may_go_on.acquire()
            await response.write(f"{PAGE}\n".encode())
        return response


@pytest.fixture
async def app(site, monkeypatch):
    """It has a.test on the proxy's short way, and b.test on the long one."""
    monkeypatch.setattr("stack.features.proxy.forwarding.MAX_WAITING_OF_SERVICE", 5)
    made = Application(site)
    await site.up("--ca", "local")
    routes = [f"a.test:{made.port}", f"b.test:{made.port}", f"b.test:{free_port()}/dead"]
    await site.deploy(routes)
    return made


@pytest.fixture
async def visitor(site):
    async with aiohttp.ClientSession(
        f"https://{HERE}:{site.https}",
        connector=aiohttp.TCPConnector(ssl=False),
        headers={"Host": "a.test"},
        timeout=aiohttp.ClientTimeout(total=20),
    ) as session:
        yield session


async def test_a_connection_serves_one_visitor_for_a_second(site, app):
    await app.start()
    for domain in ("a.test", "b.test"):
        app.connections.clear()
        await site.get(f"https://{domain}/[1-50]")
        assert len(set(app.connections)) < len(app.connections) / 2
        await site.get(f"https://{domain}/")
        assert app.connections.count(app.connections[-1]) == 1
    await site.get("https://a.test/[1-15]", "--rate", f"{10 / REUSE_S:.0f}/s")
    assert app.connections[-15] is not app.connections[-1]


async def test_a_request_that_go_would_not_repeat_gets_a_new_connection(site, app):
    await app.start()
    chunked = ("--http1.1", "-HTransfer-Encoding: chunked")
    for options in (["-dx"], ["-XDELETE"], ["-XGET", "-dx"], ["-XGET", "-dx", *chunked]):
        for domain in ("a.test", "b.test"):
            app.connections.clear()
            await site.get(f"https://{domain}/[1-5]", *options)
            assert len(set(app.connections)) == 5, options


async def test_only_a_get_on_the_visitors_own_kept_connection_is_repeated_and_only_once(site, app):
    await app.start()
    for paths, method, most in (("crash", "GET", 1), ("a,crash", "POST", 1), ("a,crash", "GET", 2)):
        app.arrivals.clear()
        await site.get("https://a.test/[1-20]", "-Z", "--http1.1")
        said = await site.get(f"https://a.test/{{{paths}}}", f"-X{method}", "-HAccept: text/html")
        assert "error=connection_terminated" in said
        assert "refresh" not in said
        assert 1 <= app.arrivals["/crash"] <= most


async def test_requests_wait_for_their_service_although_the_queue_of_another_is_full(app, visitor):
    async def ask(path, body=None):
        headers = {"Host": "b.test", "Accept": "text/html"}
        response = await visitor.request(
            "POST" if body else "GET", path, data=body, headers=headers
        )
        return response.status, await response.text()

    queue = []
    while not any(request.done() for request in queue):
        queue.append(asyncio.ensure_future(ask("/dead")))
        await asyncio.sleep(0.1)
    status, page = next(request.result() for request in queue if request.done())
    assert (status, 'http-equiv="refresh"' in page) == (502, True)
    assert sum(not request.done() for request in queue) >= 5

    waiting = [*map(asyncio.ensure_future, (ask("/read"), ask("/write", 100 * PAGE)))]
    waiting.append(asyncio.ensure_future(ask("/write", "a form")))
    await asyncio.sleep(1.5)
    await app.start()
    answers = [(200, text) for text in (PAGE, 100 * PAGE, "a form")]
    assert [await request for request in waiting] == answers
    assert app.arrivals == {"/read": 1, "/write": 2}
    for request in queue:
        request.cancel()


async def test_in_a_lasting_outage_and_after_a_stop_browsers_get_the_page_at_once(site, app):
    for path in rules.outage_files(site.shop.state):
        (site.top / "task/0" / path).parent.mkdir(exist_ok=True)
        (site.top / "task/0" / path).touch()
    browser = ("https://a.test/", "-m20", "-HAccept: text/html")
    said = await site.get(*browser)
    assert all(text in said for text in (" 502", "connection_refused", "refresh", "no-store"))
    # With HTTP/2, curl 7.88 reports an error if the response comes before it has sent its body.
    assert "Content-Length: 0" in await site.get(*browser, "--http1.1", "-dform")
    await app.start()
    assert " 200" in await site.get(*browser)
    await site.shop("stop", "shop_web")
    await site.lead()
    said = await site.get(*browser)
    assert all(text in said for text in (" 503", "retry-after: 60", "refresh"))


async def test_pages_are_compressed_but_no_range_or_download_and_no_stream_waits(app, visitor):
    await app.start()
    for query, headers, encoding in (
        ("", {}, "gzip"),
        ("Content-Type=text/css;charset=utf-8", {}, "gzip"),
        ("", {"Accept-Encoding": "identity"}, None),
        ("", {"Range": "bytes=0-"}, None),
        ("Content-Disposition=attachment", {}, None),
        ("Content-Type=application/json", {}, None),
        ("Cache-Control=no-transform", {}, None),
        ("Content-Digest=sha-256=:x:", {}, None),
    ):
        response = await visitor.get(f"/?{query}", headers=headers)
        assert (response.headers.get("Content-Encoding"), await response.text()) == (encoding, PAGE)
    for kind in ("text/event-stream", "application/x-ndjson", "text/html"):
        if kind == "text/html":  # a page's headers come with its first bytes
            app.may_go_on.release()
        async with visitor.get(f"/stream?Content-Type={kind}") as response:
            for line in range(2):
                if line or kind != "text/html":
                    app.may_go_on.release()
                assert await response.content.readline() == f"{PAGE}\n".encode()


async def test_the_etag_of_a_compressed_page_revalidates_and_saves_it_but_resumes_nothing(
    app, visitor
):
    await app.start()
    tag = (await visitor.get('/?ETag="1"')).headers["ETag"]
    assert tag != '"1"'
    for method, headers, status in (
        ("GET", {"If-None-Match": tag}, 304),
        ("PUT", {"If-Match": tag}, 200),
        ("PUT", {"If": f"([{tag}])"}, 200),
        ("PUT", {"If-Match": tag.replace("1", "2")}, 412),
        ("GET", {"If-Match": tag, "Range": "bytes=10-"}, 412),
    ):
        assert (await visitor.request(method, "/", headers=headers)).status == status
    assert (await visitor.get("/", headers={"If-None-Match": tag})).headers["ETag"] == tag


@pytest.mark.parametrize("tag", ['"r1--gzip"', '"r1-gzip"', 'W/"r1-gzip"', "r1"])
async def test_a_service_gets_back_the_etags_that_it_has_made(app, visitor, tag):
    await app.start()
    for query, body in (
        ({"Content-Type": "application/json"}, None),
        ({"Content-Encoding": "identity"}, None),
        ({}, "too short to compress"),
        ({}, None),
    ):
        query["ETag"] = tag
        response = await visitor.get("/", params=query, data=body)
        got = response.headers["ETag"]
        if response.headers.get("Content-Encoding") != "gzip":
            assert got == tag
        unchanged = await visitor.get("/", params=query, headers={"If-None-Match": got})
        assert (unchanged.status, unchanged.headers["ETag"]) == (304, got)
        assert (await visitor.put("/", params=query, headers={"If-Match": got})).status == 200


async def test_head_gets_the_length_and_the_etag_of_the_service(app, visitor):
    await app.start()
    headers = (await visitor.head('/?ETag="1"')).headers
    assert (headers["Content-Length"], headers["ETag"]) == (str(len(PAGE)), '"1"')


async def test_each_request_and_its_response_have_the_same_id(site, app, visitor):
    await app.start()
    await site.deploy([f"a.test:{app.port}", f"b.test:{await site.backend()}"])
    ids = set()
    for method, sent in (("GET", None), ("GET", None), ("POST", None), ("GET", "own {env.PATH}")):
        headers = {"Host": "b.test"} | ({"X-Request-Id": sent} if sent else {})
        response = await visitor.request(method, "/", headers=headers)
        got = (await response.json())["x-request-id"]
        assert response.headers.getall("X-Request-Id") == [got] == [sent or got]
        ids.add(got)
    assert len(ids) == 4
    assert (await visitor.get("/")).headers["X-Request-Id"]
    assert (await visitor.get("/?X-Request-Id=mine")).headers.getall("X-Request-Id") == ["mine"]
    assert (await visitor.get("/", headers={"Host": "unknown.test"})).headers["X-Request-Id"]
    failed = (await visitor.post("/crash")).headers["X-Request-Id"]
    wait_for("the ID in the log", lambda: failed in (site.top / "caddy.log").read_text())


async def test_visitors_who_leave_count_neither_as_served_nor_as_failed(site, app):
    await app.start()
    for version in ("--http1.1", "--http2"):
        assert "timed out" in await site.get("https://a.test/hang", "-m1", version)
    await site.get("https://a.test/?status=500")
    log = site.top / "requests.log"
    wait_for("the three requests", lambda: log.read_text().count("\n") == 3)
    [counts] = read_sample(site.top, 0).routes.values()
    assert (counts.total, counts.failed) == (1, 1)


async def test_a_route_fails_with_its_front_page_or_many_paths_but_not_with_a_few(site, app):
    async def ask(_node, step, *_, **__):
        return read_sample(site.top, step.after_s)

    async def failing_after(url, *options):
        await site.get(url, *options)
        await watch.look()
        return site.shop.state.service_by_name("shop_web").failing_addresses

    await app.start()
    store = site.shop.node.store()
    await store.update(start_replica)
    watch = FailureWatch(SimpleNamespace(store=store, requests=SimpleNamespace(ask=ask)))
    await watch.look()
    assert not await failing_after("https://a.test/[1-30]", "-HHost: unknown.test")
    as_stack_proxy = ("-XOPTIONS", "-HUser-Agent:")
    assert not await failing_after("https://a.test/?status=501&n=[1-20]", *as_stack_proxy)
    assert not read_sample(site.top, 0).routes
    assert not await failing_after("https://a.test/{hush,b,c}?status=500&n=[1-20]")
    assert "hush" not in (site.top / "requests.log").read_text()
    assert not await failing_after("https://a.test/[1-20]?status={200,404,500}")
    assert await failing_after("https://a.test/?status=500&n=[1-20]") == ("a.test",)
    assert await failing_after("https://b.test/[1-20]?status=503") == ("a.test", "b.test")
    assert await failing_after("https://a.test/[1-20]") == ("b.test",)
    await site.deploy(f"b.test:{app.port}")
    assert not await failing_after("https://b.test/")
