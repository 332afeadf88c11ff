"""A real Caddy passes the check of load balancers to its node."""

import asyncio
import re

from cluster.features.proxy.failures.node import read_sample
from stack.engine_api import proxy
from tests.integration.proxy_site import HERE, site
from tests.unit.cluster.rules.shop_project import shop
from tools.support.free_port import free_port

__all__ = ["shop", "site"]

URL = f"a.test{proxy.NODE_CHECK_PATH}"
CLAIMS = ("-HCookie: secret", "-HTransfer-Encoding: chunked", "-dsecret")


async def test_the_node_answers_and_gets_only_the_clients_address(site, monkeypatch):
    port = free_port()
    monkeypatch.setattr(proxy, "NODE_CHECK_HOST", HERE)
    monkeypatch.setattr(proxy, "NODE_CHECK_PORT", port)
    await site.up("--ca", "local")
    await site.deploy([f"a.test:{free_port()}"])
    statuses = [200, 503]
    requests = []

    async def answer(reader, writer):
        if statuses:  # otherwise it hangs
            requests.append(await reader.readuntil(b"\r\n\r\n"))
            writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 5\r\n\r\nsaid\n" % statuses.pop(0))
        await reader.read()
        writer.close()

    refused = await site.get(f"http://{URL}")
    async with await asyncio.start_server(answer, HERE, port):
        current = await site.get(f"http://{URL}?secret", *CLAIMS)
        stale = await site.get(f"https://{URL}?secret", "--http1.1", *CLAIMS)
        hanging = await site.get(f"https://{URL}")

    responses = (refused, current, stale, hanging)
    assert [text.split()[1] for text in responses] == ["502", "200", "503", "502"]
    assert current.endswith("said\n")
    assert hanging.endswith("stack-netd does not answer\n")
    expected = (
        f"GET /{HERE}/PORT HTTP/1.1\r\nHost: {HERE}:{port}\r\nUser-Agent: Go-http-client/1.1\r\n"
        "Connection: close\r\n\r\n"
    )
    assert [re.sub(r"/\d+ ", "/PORT ", one.decode()) for one in requests] == [expected] * 2
    assert not read_sample(site.top, 0).routes
    assert not re.search(r"http\.log\.(access|error)", (site.top / "caddy.log").read_text())
