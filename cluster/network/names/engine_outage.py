"""Answers the DNS queries of containers while the engine hangs, or is down under ``live-restore``.

Containers ask the engine's resolver in their own namespace, which ends with the engine. Until it is
back, rules there lead queries over UDP to a socket of `dns_server`. The kernel removes the rules
when `cluster.network.netd_process` ends (``flags owner``, from Linux 5.12 on).
"""

import asyncio
import contextlib
import socket
from collections.abc import AsyncGenerator, Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from cluster.network.device_names import TABLE
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.kernel import namespaces
from cluster.network.kernel.nftables import Nftables, RulesError
from cluster.network.names.dns_server import DnsServer
from cluster.network.node_network import NodeNetwork
from cluster.runtime.log import log

RETRY_INTERVAL_S: Final = 0.5
PING: Final = b"GET /_ping HTTP/1.1\r\nHost: engine\r\n\r\n"
"""The engine answers once it is ready, and keeps the connection open until it ends."""

PING_EVERY_S: Final = 3.0
HANG_S: Final = 3.0
"""An engine that takes longer to answer a ping keeps the queries of containers waiting too."""

ENGINE_RESOLVER: Final = "127.0.0.11"
RULES: Final = """table ip {table} {{
    flags owner
    chain output {{
        type filter hook output priority raw
        ip daddr {resolver} udp dport 53 notrack udp dport set {port}
        ip saddr {resolver} udp sport {port} notrack udp sport set 53
    }}
}}"""

_READ_BYTES: Final = 1 << 16  # the answers are dropped; it only matters that they come


async def answer_without_engine(
    engine_socket: Path, network: NodeNetwork, dns: DnsServer, call: Callable[..., Awaitable[Any]]
) -> None:
    """Answer in every outage until cancelled; `call` runs a function in the network thread."""

    async def redirect(endpoint: EngineEndpoint) -> None:
        with namespaces.inside(endpoint.sandbox):
            listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        opened.enter_context(listener).bind((ENGINE_RESOLVER, 0))
        opened.enter_context(dns.serving_udp(listener, endpoint.network_id, endpoint.address))
        rules = await call(Nftables, endpoint.sandbox)
        opened.push_async_callback(call, rules.close)
        port = listener.getsockname()[1]
        await call(rules.run, RULES.format(table=TABLE, resolver=ENGINE_RESOLVER, port=port))

    tried: set[str] = set()
    states = contextlib.aclosing(_engine_states(engine_socket))
    async with contextlib.AsyncExitStack() as opened, states as answers:
        async for is_answering in answers:
            if is_answering:
                await opened.aclose()
                tried.clear()
                continue
            for endpoint in network.state.endpoints.values():
                is_in_ingress = endpoint.is_gateway and not endpoint.ingress_address
                has_names = endpoint.is_joined and not is_in_ingress
                if has_names and endpoint.sandbox not in tried:
                    tried.add(endpoint.sandbox)
                    try:
                        await redirect(endpoint)
                    except FileNotFoundError:
                        pass  # the container is gone, as after a reboot
                    except (OSError, RulesError) as error:
                        log.warning(
                            "cannot answer DNS queries without the engine", error=str(error)
                        )


async def _engine_states(engine_socket: Path) -> AsyncGenerator[bool]:
    """Yield again and again whether the engine answers; its end is noticed at once."""
    while True:
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_unix_connection(engine_socket)
            with contextlib.closing(writer):
                while not reader.at_eof():
                    writer.write(PING)
                    while (answer := await _read(reader, HANG_S)) is None:
                        yield False
                    if answer:
                        yield True
                    while await _read(reader, PING_EVERY_S):
                        pass  # this was the rest of the answer
        yield False
        await asyncio.sleep(RETRY_INTERVAL_S)


async def _read(reader: asyncio.StreamReader, timeout_s: float) -> bytes | None:
    """Return what arrives, which is empty at the end, or None if nothing does in time."""
    try:
        async with asyncio.timeout(timeout_s):
            return await reader.read(_READ_BYTES)
    except TimeoutError:
        return None
