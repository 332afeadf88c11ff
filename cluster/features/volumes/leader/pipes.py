"""Connects a step on one node with a step on another, so that each reads what the other writes.

The data goes from node to node (`cluster.features.volumes.node.direct_links`). If a firewall or an
older release is in the way, it passes through this manager.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests, time_limit
from cluster.errors import FailedPrecondition
from cluster.features.volumes.steps import PipedStep, Push
from cluster.log import log
from cluster.model.node import Node
from cluster.model.volume import BACKUPS_FEATURE, LINK_PORT, LINKED, LISTEN
from cluster.rpc.running_request import RunningRequest
from cluster.task_group import run_beside, unavailable_after

TRANSFER_TIMEOUT_S: Final = 24 * 3600.0
"""A limit for one pass over a volume; a node that goes away is noticed at once."""

NODE_TIMEOUT_S: Final = 1800.0
"""How long a node may read files without finding a change; that it is gone is noticed sooner."""

_MOST_ASKED_BYTES: Final = 32 * 1024 * 1024

Write = Callable[[bytes], Awaitable[None]]
Pace = Callable[[int], Awaitable[None]]
"""Returns when so many more bytes may be sent."""

End = tuple[Node, PipedStep]


class Piped(NamedTuple):
    """The bytes that the source has sent, and whether they passed through this manager."""

    size_bytes: int
    is_relayed: bool


async def pipe(requests: NodeRequests, source: End, target: End, pace: Pace | None = None) -> Piped:
    """Carry out both steps.

    Raises:
        ClusterError: one has failed.
    """
    size = 0

    async def count(more: int) -> None:
        nonlocal size
        size += more
        if pace is not None:
            await pace(more)

    async with time_limit(target[0], TRANSFER_TIMEOUT_S):
        if all(node.supports(BACKUPS_FEATURE) for node, _ in (source, target)):
            if not (why := await _directly(requests, source, target, count)):
                return Piped(size, is_relayed=False)
            log.warning("no direct link", node=target[0].shown_name, port=LINK_PORT, error=why)
        await _relayed(requests, source, target, count)
    return Piped(size, is_relayed=True)


async def _directly(requests: NodeRequests, source: End, target: End, count: Pace) -> str:
    """Return why the nodes cannot reach each other; "" if they have carried out their steps."""
    async with requests.open(target[0], replace(target[1], link=LISTEN)) as sink:
        offer = (await sink.head()).data[:300].decode(errors="replace")
        if not offer.startswith(LINKED.decode()) or offer.count(" ") != 1:
            return offer or "no offer"
        link = f"{''.join(target[0].address.split())} {offer[len(LINKED) :]}"
        async with requests.open(source[0], replace(source[1], link=link)) as sender:
            if (said := (await sender.head()).data) != LINKED:
                return said[:300].decode(errors="replace") or "no response"
            has_all = asyncio.Event()

            async def watch() -> None:
                await sink.result()
                has_all.set()

            async def grant() -> None:
                async for asked in sender.chunks():
                    if not asked[:9].isdigit():
                        raise FailedPrecondition(
                            f"node {sender.node_name} sent an invalid response"
                        )
                    await count(min(int(asked[:9]), _MOST_ASKED_BYTES))
                    await sender.send(LINKED)
                await has_all.wait()

            await run_beside(grant(), watch())
    return ""


async def _relayed(requests: NodeRequests, source: End, target: End, count: Pace) -> None:
    async with requests.open(*source) as sender, requests.open(*target) as sink:
        has_all = asyncio.Event()

        async def counted() -> AsyncIterator[bytes]:
            async for chunk in sender.chunks():
                await count(len(chunk))
                yield chunk

        async def back() -> None:
            await relay(sink.chunks(), sender, TRANSFER_TIMEOUT_S)
            has_all.set()

        async def forth() -> None:
            # without a mirror, rsync may be silent while it reads all files
            may_be_silent = isinstance(source[1], Push) and not source[1].is_mirrored
            idle_s = TRANSFER_TIMEOUT_S if may_be_silent else NODE_TIMEOUT_S
            await relay(counted(), sink, idle_s)
            await has_all.wait()

        await run_beside(forth(), back())


async def relay(data: AsyncIterator[bytes], target: RunningRequest, idle_timeout_s: float) -> int:
    """Send data and its end to a node; see `pass_on`."""
    size = await pass_on(data, target.send, idle_timeout_s)
    await target.send_end()
    return size


async def pass_on(data: AsyncIterator[bytes], send: Write, idle_timeout_s: float) -> int:
    """Send data on, and return the number of bytes.

    Raises:
        Unavailable: one end did not continue for `idle_timeout_s`.
    """
    size, loop = 0, asyncio.get_running_loop()
    late = "the other end of the transfer has stalled"
    async with unavailable_after(idle_timeout_s, late) as limit:
        async for chunk in data:
            await send(chunk)
            size += len(chunk)
            limit.reschedule(loop.time() + idle_timeout_s)
    return size
