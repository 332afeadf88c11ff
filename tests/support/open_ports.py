"""Serves each kind of port of the daemons on loopback, and reports the memory of its process.

A test runs it as a program with ``PYTHONMALLOC=malloc``, so that the C library counts the memory
of Python, OpenSSL and gRPC alike. It prints its ports as JSON. For each line of its input it then
prints how many bytes are allocated.
"""

import asyncio
import ctypes
import gc
import json
import random
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from cluster.api.serving.server import ApiServer
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from cluster.api.transport.tls_protocol import server_context
from cluster.ca.issuer import CertificateIssuer
from cluster.features.backups.node.relay import relayed
from cluster.features.registry import node as registry_node
from cluster.features.registry.blob_source import BlobSource
from cluster.network.names.dns_server import DnsServer
from cluster.rpc import connection_limit, tls_context
from cluster.rpc.heartbeat_connection import HeartbeatServer
from cluster.rpc.join_server import JoinServer
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.rpc.settings import HEARTBEAT_SERVER_NAME, JOIN_SERVER_NAME
from cluster.runtime.clock import SystemClock
from cluster.runtime.task_group import TaskGroup
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tools.support.certificates import TestAuthority
from tools.support.identities import cluster_object, credentials

HOST = "127.0.0.1"
SHARED_BYTES = 1 << 20
"""Takes the place of `MAX_CHARGED_BYTES`, so that a hundred connections exceed it."""

_FIELDS = "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost"


class _MallocInfo(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_size_t) for name in _FIELDS.split())


def allocated_bytes() -> int:
    gc.collect()
    mallinfo2 = ctypes.CDLL(None).mallinfo2
    mallinfo2.restype = _MallocInfo
    info = mallinfo2()
    return int(info.uordblks + info.hblkhd)


async def _api_ports(opened: AsyncExitStack, directory: Path) -> dict[str, int]:
    files = TestAuthority().fill(directory / "server", address=HOST)
    pems = (files / name for name in ("ca.pem", "cert.pem", "key.pem"))
    endpoints = {
        "tokens": TcpEndpoint(HOST, 0, tls_context.server_context(credentials("m1", "manager"))),
        "api": TcpEndpoint(HOST, 0, server_context(*pems, accepts_tokens=True)),
        "metrics": TcpEndpoint(HOST, 0, is_for_metrics=True),
    }
    node = MemoryNode()
    node.memory = MemoryStore(cluster_object())
    server = ApiServer(node, directory / "nothing.sock", ManualClock(), counting_ids())
    serving = server.serving(directory / "stackd.sock", list(endpoints.values()))
    return dict(zip(endpoints, await opened.enter_async_context(serving), strict=True))


async def _port_of_nodes(opened: AsyncExitStack) -> int:
    clock = SystemClock()
    manager = credentials("m1", "manager")
    issuer = CertificateIssuer(MemoryStore(cluster_object()), clock=clock, new_id=counting_ids())
    rpc = await opened.enter_async_context(RpcServer(manager, clock=clock, leader_addr=str))
    join = JoinServer(manager, issuer, clock=clock, leader_addr=str)
    routes = {
        JOIN_SERVER_NAME: join.serve_connection,
        HEARTBEAT_SERVER_NAME: HeartbeatServer(manager, lambda _: None).serve_connection,
    }
    multiplexer = open_multiplexer(HOST, 0, routes, rpc.serve_connection)
    return (await opened.enter_async_context(multiplexer))[1]


async def _local_ports(opened: AsyncExitStack) -> dict[str, int]:
    def unused(*_: object) -> Any:
        raise AssertionError("an unauthenticated client has got through")

    async def nothing() -> AsyncIterator[bytes]:
        yield unused()

    registry_node.PORT = 0  # type: ignore[misc]
    registry = registry_node.PullRegistry(BlobSource(unused, unused))
    await opened.enter_async_context(registry.serving())
    pulled = registry.name_of("image@sha256:0")
    relay = await opened.enter_async_context(relayed(nothing(), unused))
    dns = DnsServer(await opened.enter_async_context(TaskGroup()), random.Random(1))
    listener = socket.create_server((HOST, 0))
    opened.enter_context(closing(await dns.serving_tcp(listener, "network")))
    return {
        "registry": urlsplit(f"//{pulled}").port or 0,
        "relay": urlsplit(relay.removeprefix("rest:")).port or 0,
        "dns": listener.getsockname()[1],
    }


async def serve(directory: Path) -> None:
    connection_limit.MAX_CHARGED_BYTES = SHARED_BYTES  # type: ignore[misc]
    async with AsyncExitStack() as opened:
        ports = await _api_ports(opened, directory) | await _local_ports(opened)
        ports["nodes"] = await _port_of_nodes(opened)
        gc.freeze()  # which makes each later collection short
        print(json.dumps(ports), flush=True)
        while await asyncio.to_thread(sys.stdin.readline):
            print(allocated_bytes(), flush=True)


if __name__ == "__main__":
    asyncio.run(serve(Path(sys.argv[1])))
