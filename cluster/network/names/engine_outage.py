"""Answers the DNS queries of containers while the engine is down, as under ``live-restore``.

Containers ask the engine's resolver in their own namespace, which ends with the engine. Until it is
back, rules there lead queries over UDP to a socket of `dns_server`. The kernel removes the rules
when `cluster.network.netd_process` ends (``flags owner``, from Linux 5.12 on).
"""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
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
RARE_EVENTS: Final = b'GET /events?filters={"type":["daemon"]} HTTP/1.1\r\nHost: engine\r\n\r\n'
"""The response begins when the engine is ready, and ends with the engine."""

ENGINE_RESOLVER: Final = "127.0.0.11"
RULES: Final = """table ip {table} {{
    flags owner
    chain output {{
        type filter hook output priority raw
        ip daddr {resolver} udp dport 53 notrack udp dport set {port}
        ip saddr {resolver} udp sport {port} notrack udp sport set 53
    }}
}}"""

_READ_BYTES: Final = 1 << 16  # the events are dropped; only the end of their stream matters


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
    async with contextlib.AsyncExitStack() as opened:
        while True:
            with contextlib.suppress(OSError):
                reader, writer = await asyncio.open_unix_connection(engine_socket)
                with contextlib.closing(writer):
                    writer.write(RARE_EVENTS)
                    while await reader.read(_READ_BYTES):
                        await opened.aclose()
                        tried.clear()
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
            await asyncio.sleep(RETRY_INTERVAL_S)
