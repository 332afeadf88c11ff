"""A TCP address of the API that accepts tokens."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from cluster.api.serving.server import ApiServer
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.api.transport.tls_protocol import server_context
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tools.support.certificates import TestAuthority
from tools.support.identities import cluster_object

ADDRESS = "127.0.0.1"


@asynccontextmanager
async def accepting_tokens(directory: Path) -> AsyncIterator[tuple[str, MemoryNode]]:
    """A manager that takes deploy tokens over TCP."""
    files = TestAuthority().fill(directory / "server", address=ADDRESS)
    context = server_context(
        *(files / name for name in ("ca.pem", "cert.pem", "key.pem")), accepts_tokens=True
    )
    node = MemoryNode()
    node.memory = MemoryStore(cluster_object())
    server = ApiServer(node, directory / "nothing.sock", ManualClock(), counting_ids())
    endpoint = TcpEndpoint(ADDRESS, 0, context)
    async with server.serving(directory / "stackd.sock", [endpoint]) as (port,):
        yield f"https://{ADDRESS}:{port}", node
