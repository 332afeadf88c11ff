"""The listener for the check of load balancers, in a real network namespace."""

import asyncio
import secrets
import socket
import subprocess
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from cluster.model.networks.network_view import NodeView
from cluster.network.device_names import namespace_name
from cluster.network.kernel import namespaces
from cluster.network.paths.node_check import NodeCheck
from stack.engine_api.proxy import NODE_CHECK_HOST, NODE_CHECK_PORT
from tests.support.root_mark import needs_root
from tests.unit.cluster.network.views import ingress, task

pytestmark = needs_root


@pytest.fixture
async def view() -> AsyncIterator[NodeView]:
    """A view whose ingress network exists; the listener's own address counts as a proxy."""
    proxy = task("proxy.1", NODE_CHECK_HOST, 1, "proxy")
    network = replace(ingress().network, id=secrets.token_hex(8), tasks=(proxy,))
    name = namespace_name(network.id)
    namespaces.create(name)
    try:
        script = f"link set lo up\naddress add {NODE_CHECK_HOST} dev lo\n".encode()
        await asyncio.to_thread(
            subprocess.run, ("ip", "-n", name, "-batch", "-"), input=script, check=True
        )
        with_proxy = replace(ingress(), network=network, proxy_id="proxy")
        yield NodeView(own_index=1, own_address="192.0.2.1", ingress=with_proxy)
    finally:
        namespaces.remove(name)


def connect(view: NodeView) -> socket.socket:
    """Connect without running the event loop, so that the connection waits to be accepted."""
    with namespaces.inside(namespace_name(view.ingress.network.id)):
        return socket.create_connection((NODE_CHECK_HOST, NODE_CHECK_PORT))


@pytest.mark.parametrize(
    "client", ["192.0.2.7/4000", "2001:db8::7/4000", "192.0.2.7/70000", "192.0.2.3", "a.test", ""]
)
async def test_a_check_of_an_unknown_client_passes_while_a_new_view_arrives(view, client):
    check = NodeCheck(lambda entry: f"it has entered at node {entry}" if entry else "")
    await check.update(view)
    waiting = connect(view)
    await check.update(replace(view, revision=1))
    reader, writer = await asyncio.open_connection(sock=waiting)
    try:
        writer.write(f"GET /{client} HTTP/1.1\r\nHost: node\r\n\r\n".encode())
        assert (await reader.read()).startswith(b"HTTP/1.1 200 ")
    finally:
        writer.close()
        check.close()
