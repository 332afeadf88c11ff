"""Which responses of a domain count as a redirect to itself, from a real server."""

import ssl

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.features.proxy.redirect_loops import redirects_to_itself
from stack.engine_api.extensions import HttpRoute
from tools.visitors.servers import make_certificate

ROUTE = HttpRoute(name="shop.test", port=80)


@pytest.mark.parametrize(
    ("status", "headers", "loops"),
    [
        (301, {"Location": "https://shop.test/"}, True),
        (308, {"Location": "https://shop.test:443/"}, True),
        (302, {"Location": "https://shop.test/", "Set-Cookie": "seen=1"}, False),
        (302, {"Location": "https://shop.test/login"}, False),
        (200, {"Location": "https://shop.test/"}, False),
        (501, {}, False),
        (502, {}, None),
    ],
)
async def test_only_a_redirect_that_changes_nothing_is_a_loop(tmp_path, status, headers, loops):
    async def respond(request):
        assert request.host == ROUTE.name
        assert "User-Agent" not in request.headers
        return web.Response(status=status, headers=headers)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(make_certificate(tmp_path))
    server = RawTestServer(respond)
    await server.start_server(ssl=context)
    port = server.port
    try:
        assert await redirects_to_itself(ROUTE, port) is loops
    finally:
        await server.close()
    assert await redirects_to_itself(ROUTE, port) is None
