"""Finds out whether the hosts of nodes that are down can be reached from the leader.

So the diagnosis and `restarts` can distinguish a stopped ``stackd`` from a host that is off.
"""

import asyncio
import math
import os
from collections.abc import Iterable
from typing import Final

from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.rpc.join_client import split_addr
from cluster.runtime.task_group import TaskGroup, run_beside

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
_STEP_S: Final = 0.25  # a stall of this process uses up only so much of a time limit


async def host_responds(address: str, port: int = PORT) -> bool:
    """Return whether the host with an IP address accepts or refuses a connection."""
    try:
        await _connect(address, port, TIMEOUT_S)
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return True


async def connection_error(address: str) -> str:
    """Open a TCP connection; return why that failed, "" if it did not."""
    host, port = split_addr(address)
    try:
        await _connect(host, port, _CONNECT_TIMEOUT_S)
    except TimeoutError:
        return f"no response within {_CONNECT_TIMEOUT_S:.0f} s"
    except OSError as error:
        if error.errno is not None and error.errno > 0:  # asyncio puts the address into strerror
            return os.strerror(error.errno)
        return error.strerror or str(error)
    return ""


async def _connect(host: str, port: int, timeout_s: float) -> None:
    """Open and close a connection, within a time that passes only while this process runs.

    So an overloaded host does not take its own delay for the silence of the other host.

    Raises:
        OSError: there is no connection; a `TimeoutError` if there was no response.
    """

    async def connect() -> None:
        _, writer = await asyncio.open_connection(host, port)
        writer.close()

    async def give_up() -> None:
        for _ in range(math.ceil(timeout_s / _STEP_S)):
            await asyncio.sleep(_STEP_S)
        raise TimeoutError

    await run_beside(connect(), give_up())
