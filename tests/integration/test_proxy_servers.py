"""What a real Caddy does with the habits of servers, and with transfers that take their time."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator

import aiohttp
import grpc
import pytest
from aiohttp import web

from cluster.features.proxy import storage
from tests.integration.proxy_site import HERE, site
from tests.unit.cluster.rules.shop_project import shop
from tools.lab.host import ROOT
from tools.lab.programs import tool
from tools.support.free_port import free_port

__all__ = ["shop", "site"]

CADDYS_IDLE_LIMIT_S = 60
DOWNLOAD_BYTES = 64 * 2**20  # more than all buffers on the way hold

WSGI_APPLICATION = """
def application(environment, start_response):
    body = environment["wsgi.input"].read()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
"""
ASGI_APPLICATION = """
async def application(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": scope["http_version"].encode()})
    if scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "text": (await receive())["text"]})
"""


async def serve(site, respond):
    runner = web.ServerRunner(web.Server(respond), shutdown_timeout=0.1)
    await runner.setup()
    site.stack.push_async_callback(runner.cleanup)
    port = free_port()
    await web.TCPSite(runner, HERE, port).start()
    return port


async def visitor(site, url=None, **headers):
    """Return a client of HTTP/1.1 for a.test."""
    session = aiohttp.ClientSession(
        url or f"https://{HERE}:{site.https}",
        connector=aiohttp.TCPConnector(ssl=False),
        headers={"Host": "a.test", **headers},
        timeout=aiohttp.ClientTimeout(total=200),
    )
    return await site.stack.enter_async_context(session)


@pytest.mark.variant(
    of="test_a_connection_serves_the_next_request_after_a_small_body_that_nobody_read"
)
async def test_uwsgi_gets_every_post_although_it_closes_connections_without_notice(site):
    uwsgi = tool("uwsgi")
    libraries = ":".join(map(str, uwsgi.glob("**/lib/*-linux-gnu")))
    (site.top / "app.py").write_text(WSGI_APPLICATION)
    port = free_port()
    site.start(
        "uwsgi", port, "env", f"LD_LIBRARY_PATH={libraries}", f"{uwsgi}/usr/bin/uwsgi-core",
        f"--plugins-dir={uwsgi}/usr/lib/uwsgi/plugins", "--need-plugin=python311",
        f"--http-socket={HERE}:{port}", f"--wsgi-file={site.top}/app.py", "--threads=2",
    )  # fmt: skip
    await site.up("--ca", "local")
    await site.deploy(f"a.test:{port}")
    as_a_browser = ("-Z", "--parallel-max", "6", "--no-progress-meter", "-o/dev/null")
    for options in (["-dx=1"], []):
        said = await site.get("https://a.test/?[1-600]", "-w%{http_code} ", *as_a_browser, *options)
        assert Counter(said.split()) == {"200": 600}


async def test_hypercorn_serves_http_2_and_websockets_on_a_grpc_domain(site):
    (site.top / "app.py").write_text(ASGI_APPLICATION)
    port = free_port()
    site.start(
        "hypercorn", port, "env", f"PYTHONPATH={tool('hypercorn')}:{site.top}",
        f"{ROOT}/.venv/bin/python", "-m", "hypercorn", "--workers=0", f"--bind={HERE}:{port}",
        "app:application",
    )  # fmt: skip
    await site.up("--ca", "local")
    await site.deploy({"name": f"a.test:{port}", "protocol": "grpc"})
    client = await visitor(site)
    async with client.ws_connect("/") as socket:
        await socket.send_str("hello")
        assert await socket.receive_str() == "hello"
    for headers in ({}, {"Connection": "Upgrade", "Upgrade": "h2c"}):
        assert await (await client.get("/", headers=headers)).text() == "2"


@pytest.mark.parametrize(("part_bytes", "has_length"), [(100, False), (100, True), (10_000, True)])
async def test_a_server_that_answers_while_it_reads_gets_the_whole_upload(
    site, part_bytes, has_length
):
    async def echo(request):
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b">")
        async for data in request.content.iter_any():
            await response.write(data)
        return response

    async def parts():
        for part in body:
            yield part
            await asyncio.sleep(0.03)

    body = [bytes([number]) * part_bytes for number in range(20)]
    await site.up("--ca", "local")
    await site.deploy(f"a.test:{await serve(site, echo)}")
    headers = {"Content-Length": str(len(body) * part_bytes)} if has_length else {}
    response = await (await visitor(site)).post("/", data=parts(), headers=headers)
    assert await response.read() == b">" + b"".join(body)


async def test_a_connection_serves_the_next_request_after_a_small_body_that_nobody_read(site):
    await site.up("--ca", "local")
    await site.deploy(f"a.test:{await site.backend()}")
    for host, status in (("a.test", 200), ("unknown.test", 404)):
        options = ("--http1.1", f"-HHost: {host}", "-dx", "-o/dev/null")
        said = await site.get("https://a.test/[1-3]", *options, "-w%{http_code}:%{num_connects} ")
        assert said.split() == [f"{status}:1", f"{status}:0", f"{status}:0"]


async def test_no_type_is_guessed_for_a_response_that_forbids_that(site):
    async def respond(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nX-Content-Type-Options: nosniff\r\n")
        writer.write(b"Content-Length: 6\r\n\r\n<html>")
        writer.close()

    port = free_port()
    async with await asyncio.start_server(respond, HERE, port):
        await site.up("--ca", "local")
        await site.deploy(f"a.test:{port}")
        said = await site.get("https://a.test/")
    assert said.endswith("<html>")
    assert "text/html" not in said


@pytest.mark.timeout(300)
@pytest.mark.variant(of="test_a_server_that_answers_while_it_reads_gets_the_whole_upload")
async def test_streams_uploads_and_downloads_go_on_after_a_pause(site):
    """They share one test, as each has to wait for more than Caddy's own limit."""
    pause_s = CADDYS_IDLE_LIMIT_S + 8  # the buffers have to fill first

    async def repeat(requests: AsyncIterator[bytes], _: object) -> AsyncIterator[bytes]:
        async for one in requests:
            yield one

    async def respond(request):
        return web.Response(body=await request.read() or bytes(DOWNLOAD_BYTES))

    async def stream():
        root = storage.read(site.shop.state, "pki/authorities/local")["root.crt"]
        options = [("grpc.ssl_target_name_override", "rpc.test"), ("grpc.enable_http_proxy", 0)]
        trust = grpc.ssl_channel_credentials(root)
        async with grpc.aio.secure_channel(f"{HERE}:{site.https}", trust, options) as channel:
            call = channel.stream_stream("/Echo/Repeat")(timeout=200)
            await call.write(b"before")
            assert await call.read() == b"before"
            await asyncio.sleep(pause_s)
            await call.write(b"after")
            assert await call.read() == b"after"

    async def upload(client):
        async def parts():
            yield b"before"
            await asyncio.sleep(pause_s)
            yield b"after"

        assert await (await client.post("/", data=parts())).read() == b"beforeafter"

    async def download(url, port, *options):
        script = f'curl -sk --noproxy "*" "$@" | (sleep {pause_s}; wc -c)'
        curl = ("--connect-to", f"::{HERE}:{port}", *options, url)
        process = await asyncio.create_subprocess_exec(
            "sh", "-c", script, "sh", *curl, stdout=asyncio.subprocess.PIPE
        )
        assert int((await process.communicate())[0]) == DOWNLOAD_BYTES, (url, options)

    server = grpc.aio.server()
    methods = {"Repeat": grpc.stream_stream_rpc_method_handler(repeat)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Echo", methods)])
    rpc = {"name": f"rpc.test:{server.add_insecure_port(f'{HERE}:0')}", "protocol": "grpc"}
    await server.start()
    site.stack.push_async_callback(server.stop, None)
    await site.up("--ca", "local", "--behind", HERE)
    await site.deploy([rpc, f"a.test:{await serve(site, respond)}"])
    balancer = await visitor(site, f"http://{HERE}:{site.http}", **{"X-Forwarded-Proto": "https"})
    transfers = (
        stream(),
        upload(await visitor(site)),
        upload(balancer),
        download("https://a.test/", site.https, "--http1.1"),
        download("https://a.test/", site.https, "--http2"),
        download("http://a.test/", site.http, "-HX-Forwarded-Proto: https"),
    )
    async with asyncio.TaskGroup() as group:
        for transfer in transfers:
            group.create_task(transfer)
