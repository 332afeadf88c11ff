"""Refuses the orders about volumes that a leader of an earlier release sends during an upgrade.

Such a leader lets nodes poll for their orders, and waits up to a day for the result of a move, with
the service stopped. Current leaders use `node_lines`. The module can be removed once clusters are
no longer upgraded from f05db087.
"""

import asyncio
from typing import Final

from cluster.agent.session import Session
from cluster.errors import ClusterError, Unimplemented
from cluster.model.spec_struct import ObjectStruct
from cluster.rpc.messages import Empty
from cluster.rpc.methods import Method

TIMEOUT_S: Final = 60.0
"""The leader responds to a poll within 45 s."""

PAUSE_S: Final = 1.0
_REFUSAL: Final = "the leader has an older release of stackd: finish the upgrade there first"


class _Order(ObjectStruct, frozen=True, kw_only=True, gc=False):
    id: str


class _Orders(ObjectStruct, frozen=True, kw_only=True, gc=False):
    orders: tuple[_Order, ...] = ()


class _Result(ObjectStruct, frozen=True, kw_only=True, gc=False):
    order_id: str
    error: str


_ORDERS: Final = Method("Volumes/Orders", Empty, _Orders)
_RESULT: Final = Method("Volumes/Result", _Result, Empty)


async def refuse_orders(session: Session) -> None:
    """Answer each order with an error that asks for the upgrade; return if the leader is new."""
    while session.is_open:
        try:
            polled = await session.call(_ORDERS, Empty(), timeout_s=TIMEOUT_S)
            for order in polled.orders:
                result = _Result(order_id=order.id, error=_REFUSAL)
                await session.call(_RESULT, result, timeout_s=TIMEOUT_S)
        except Unimplemented:
            return
        except ClusterError:  # no session, or the leader has changed
            pass
        await asyncio.sleep(PAUSE_S)
