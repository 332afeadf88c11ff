"""Finds out whether the hosts of nodes that are down can be reached from the leader.

So the diagnosis and `restarts` can distinguish a stopped ``stackd`` from a host that is off.
"""

import asyncio
import os
from collections.abc import Iterable
from typing import Final

from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.rpc.join_client import split_addr
from cluster.runtime.task_group import TaskGroup

PORT: Final = 2377
"""Any port would do: a host that refuses the connection responds as well."""

TIMEOUT_S: Final = 3.0


async def responding_hosts(nodes: Iterable[Node]) -> dict[NodeId, bool]:
    """Return for each node that is down whether its host responds."""
    down = [node for node in nodes if node.status.state == "down" and node.address]
    async with TaskGroup() as group:
        checks = [group.create_task(host_responds(node.address)) for node in down]
    return {node.id: check.result() for node, check in zip(down, checks, strict=True)}


_CONNECT_TIMEOUT_S: Final = 4.0


async def host_responds(address: str) -> bool:
    """Return whether the host with an IP address accepts or refuses a connection."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            _, writer = await asyncio.open_connection(address, PORT)
    except ConnectionRefusedError:
        return True
    except (OSError, TimeoutError):
        return False
    writer.close()
    return True


async def connection_error(address: str) -> str:
    """Open a TCP connection; return why that failed, "" if it did not."""
    host, port = split_addr(address)
    try:
        async with asyncio.timeout(_CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(host, port)
    except TimeoutError:
        return f"no response within {_CONNECT_TIMEOUT_S:.0f} s"
    except OSError as error:
        if error.errno is not None and error.errno > 0:  # asyncio puts the address into strerror
            return os.strerror(error.errno)
        return error.strerror or str(error)
    writer.close()
    return ""
