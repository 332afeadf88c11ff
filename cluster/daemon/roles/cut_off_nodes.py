"""Hands the leadership to a manager that a node reaches, if the node cannot reach the leader.

Only the leader renews sessions and leases. So one broken link would otherwise take a healthy node
down, and fail its data over. The node tells the next manager in its `SessionRequest`. That manager
asks the leader to let it take over, and the leader agrees if the node is down.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from cluster.ca.identity import NodeIdentity
from cluster.errors import ClusterError, Unavailable
from cluster.model.ids import NodeId
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import Empty, TakeOverRequest
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.store.state import ClusterState

_ASK_TIMEOUT_S: Final = 2.0

FIRST_PAUSE_S: Final = 10.0
MAX_PAUSE_S: Final = 600.0
"""A manager hands over again only after a pause, which doubles each time up to this limit. So two
nodes that reach different managers, or a node that lies, cannot keep the cluster electing."""


class HandOverPace:
    """Decides when this manager may hand over for the sake of a node; pure."""

    def __init__(self) -> None:
        self._next_s = -math.inf
        self._pause_s = FIRST_PAUSE_S

    def claim(self, now_s: float) -> bool:
        """Return whether it may now; if so, the next pause begins."""
        if now_s < self._next_s:
            return False
        if now_s >= self._next_s + MAX_PAUSE_S:
            self._pause_s = FIRST_PAUSE_S
        self._next_s = now_s + self._pause_s
        self._pause_s = min(MAX_PAUSE_S, 2 * self._pause_s)
        return True


class CutOffNodes:
    """Both sides of the request, on one manager."""

    def __init__(
        self,
        view: Callable[[], ClusterState],
        transfer_leadership: Callable[[int], None],
        channel_to_leader: Callable[[], Awaitable[NodeChannel | None]],
        clock: Clock,
    ) -> None:
        self._view = view
        self._transfer_leadership = transfer_leadership
        self._channel_to_leader = channel_to_leader
        self._clock = clock
        self._pace = HandOverPace()
        self._complaints: asyncio.Queue[tuple[NodeId, str]] = asyncio.Queue(maxsize=1)

    def note(self, node_id: NodeId, unreached: str) -> None:
        """Record on a follower that a node cannot reach a manager; the node repeats that."""
        if _is_missed(self._view(), node_id) and not self._complaints.full():
            self._complaints.put_nowait((node_id, unreached))

    async def run(self) -> NoReturn:
        """Pass the complaints about the present leader on to it, until cancelled."""
        while True:
            node_id, unreached = await self._complaints.get()
            channel = await self._channel_to_leader()
            if channel is None or channel.addr != unreached:
                continue
            request = TakeOverRequest(node_id=node_id)
            try:
                await channel.call(methods.TAKE_OVER, request, timeout_s=_ASK_TIMEOUT_S)
            except ClusterError as error:
                log.debug("cannot take over for a node", node=node_id, error=str(error))

    async def hand_over(self, caller: NodeIdentity, request: TakeOverRequest) -> Empty:
        """Let the calling manager lead.

        Raises:
            ClusterError: the node is back, or this manager cannot hand over now.
        """
        state = self._view()
        manager = state.node(caller.node_id)
        status = manager.manager_status if manager is not None else None
        if status is None or not _is_missed(state, request.node_id):
            raise Unavailable("the node is not down, or the caller is no manager")
        if not self._pace.claim(self._clock.monotonic_s()):
            raise Unavailable("this manager has handed over a short while ago")
        log.warning(
            "handing the leadership over, as a node cannot reach this manager",
            node=request.node_id,
            to=caller.node_id,
        )
        self._transfer_leadership(status.raft_id)
        return Empty()


def _is_missed(state: ClusterState, node_id: NodeId) -> bool:
    node = state.node(node_id)
    return node is not None and node.status.state == "down" and not node.status.has_left
