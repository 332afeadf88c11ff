"""Connects a step on one node with a step on another, so that each reads what the other writes.

The data goes from node to node (`cluster.features.volumes.node.direct_links`). If a firewall is in
the way, it passes through this manager.

A *step* is one action that the leader asks a node to carry out (`cluster.features.volumes.steps`).
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests, time_limit
from cluster.errors import FailedPrecondition
from cluster.features.volumes.steps import PipedStep, Push
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.volumes.volume import LINK_PORT, LINKED, LISTEN
from cluster.rpc.running_request import RunningRequest
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside, unavailable_after

TRANSFER_TIMEOUT_S: Final = 24 * 3600.0
"""A limit for one pass over a volume; a node that goes away is noticed at once."""

NODE_TIMEOUT_S: Final = 1800.0
"""How long a node may send nothing while it reads files. A lost node is noticed sooner."""

_SLOWEST_DISK_BYTES_PER_S: Final = 1_000_000
"""A node that reads or copies its own files more slowly than this is taken to hang."""

_MOST_ASKED_BYTES: Final = 32 * 1024 * 1024
_MOST_ASKED_DIGITS: Final = 9
"""Limits for one request of a node to send more, so that it cannot use up the cluster's rate."""

_UNPACED_GRANT_BYTES: Final = 16 * 1024 * 1024
"""What a source may send before it asks again, if neither its rate nor its progress is watched."""

_MOST_ANSWER_BYTES: Final = 300
"""What is read of a node's offer of a link, or of its reason why there is none."""

Write = Callable[[bytes], Awaitable[None]]
Pace = Callable[[int], Awaitable[None]]
"""Returns when so many more bytes may be sent."""

End = tuple[Node, PipedStep]


class Piped(NamedTuple):
    """The bytes that the source has sent, and whether they passed through this manager."""

    size_bytes: int
    is_relayed: bool


class Pipes:
    """The pipes of one transfer; a direct link that has failed is not tried again."""

    def __init__(self, requests: NodeRequests) -> None:
        self._requests = requests
        self._relayed: set[tuple[NodeId, NodeId]] = set()

    async def run(self, source: End, target: End) -> int:
        """Carry out both steps as `pipe` does, and return the bytes that the source has sent."""
        source_node, _ = source
        target_node, _ = target
        link = (source_node.id, target_node.id)
        piped = await pipe(self._requests, source, target, tries_link=link not in self._relayed)
        if piped.is_relayed:
            self._relayed.add(link)
        return piped.size_bytes


def silence_limit_s(size_bytes: int) -> float:
    """Return how long a node may send nothing while it works through so much data on its disk."""
    return min(NODE_TIMEOUT_S + size_bytes / _SLOWEST_DISK_BYTES_PER_S, TRANSFER_TIMEOUT_S)


async def pipe(
    requests: NodeRequests,
    source: End,
    target: End,
    pace: Pace | None = None,
    *,
    idle_s: float = TRANSFER_TIMEOUT_S,
    tries_link: bool = True,
) -> Piped:
    """Carry out both steps, each with the output of the other as its input.

    Raises:
        ClusterError: a step has failed, or the source has made no progress for `idle_s`.
    """
    size = 0
    loop = asyncio.get_running_loop()

    async def count(more: int) -> None:
        nonlocal size
        size += more
        if pace is not None:
            await pace(more)
        if not idle_limit.expired():
            idle_limit.reschedule(loop.time() + idle_s)

    source_node, _ = source
    target_node, _ = target
    is_watched = pace is not None or idle_s < TRANSFER_TIMEOUT_S
    granted = LINKED if is_watched else LINKED + b"%d" % _UNPACED_GRANT_BYTES
    stalled = f"the transfer from {source_node.shown_name} has made no progress for {idle_s:.0f} s"
    async with (
        time_limit(target_node, TRANSFER_TIMEOUT_S),
        unavailable_after(idle_s, stalled) as idle_limit,
    ):
        if tries_link:
            obstacle = await _directly(requests, source, target, count, granted)
            if not obstacle:
                return Piped(size, is_relayed=False)
            log.warning(
                "no direct link", node=target_node.shown_name, port=LINK_PORT, error=obstacle
            )
        await _relayed(requests, source, target, count)
    return Piped(size, is_relayed=True)


async def _directly(
    requests: NodeRequests, source: End, target: End, count: Pace, granted: bytes
) -> str:
    """Carry out both steps over a direct link; return "", or why no link could be made.

    The target listens, and offers the digest of its certificate and a ticket. The source connects
    with these. It then reports each amount that it sends, and waits for the answer `granted`.
    """
    source_node, source_step = source
    target_node, target_step = target
    async with requests.open(target_node, replace(target_step, link=LISTEN)) as sink:
        offer = (await sink.head()).data[:_MOST_ANSWER_BYTES].decode(errors="replace")
        if not offer.startswith(LINKED.decode()) or offer.count(" ") != 1:
            return offer or "no offer"
        address = "".join(target_node.address.split())  # spaces separate the parts of a link
        link = f"{address} {offer[len(LINKED) :]}"
        async with requests.open(source_node, replace(source_step, link=link)) as sender:
            answer = (await sender.head()).data
            if answer != LINKED:
                return answer[:_MOST_ANSWER_BYTES].decode(errors="replace") or "no response"
            has_all = asyncio.Event()

            async def watch() -> None:
                await sink.result()
                has_all.set()

            async def grant() -> None:
                async for asked in sender.chunks():
                    digits = asked[:_MOST_ASKED_DIGITS]
                    if not digits.isdigit():
                        raise FailedPrecondition(
                            f"node {sender.node_name} sent an invalid response"
                        )
                    await count(min(int(digits), _MOST_ASKED_BYTES))
                    await sender.send(granted)
                await has_all.wait()

            await run_beside(grant(), watch())
    return ""


async def _relayed(requests: NodeRequests, source: End, target: End, count: Pace) -> None:
    """Pass the output of each step to the other one, through this manager."""
    _, source_step = source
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
            # If rsync reads the volume and not a snapshot of it, it reads all files in silence.
            may_be_silent = isinstance(source_step, Push) and not source_step.is_mirrored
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
    size = 0
    loop = asyncio.get_running_loop()
    late = "the other end of the transfer has stalled"
    async with unavailable_after(idle_timeout_s, late) as limit:
        async for chunk in data:
            await send(chunk)
            size += len(chunk)
            limit.reschedule(loop.time() + idle_timeout_s)
    return size
