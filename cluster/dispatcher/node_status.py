"""Sets the status of nodes, such as down, and checks the address and note that nodes report."""

import asyncio
import ipaddress
from collections.abc import Callable
from typing import Final

import msgspec

from cluster.errors import InvalidArgument, NotLeader, Unavailable
from cluster.model.networks.reach import Silence
from cluster.model.nodes.node import Node, NodeDescription, NodeState, NodeStatus
from cluster.model.units import SECOND_NS, Timestamp
from cluster.rpc.messages import SessionRequest
from cluster.runtime.log import log
from cluster.store.transaction import ClusterStore, Transaction

DOWN_MESSAGE: Final = "heartbeat failure"
LEFT_MESSAGE: Final = "the node has left the cluster"
RESTART_MESSAGE: Final = "stackd was stopped: waiting for it to start again"
UNKNOWN_MESSAGE: Final = "the leader changed: waiting for the node to register"

_SHORTEST_STALL_NS: Final = 5 * SECOND_NS  # a shorter one seldom takes a node down
_KEPT_SILENCES: Final = 5
_WRITE_RETRY_S: Final = 0.5
_SHOWN: Final = 60  # characters of a wrong address
_LONGEST_NOTE: Final = 400


def with_status(
    node: Node,
    tx: Transaction,
    state: NodeState,
    message: str,
    *,
    addr: str | None = None,
    has_left: bool = False,
    has_outage: bool = False,
    may_serve: bool = False,
) -> Node:
    """Return the node with a new status; `since` stays the same if the state does.

    Args:
        node: as it is.
        tx: has the time of the change.
        state: the new state.
        message: the reason.
        addr: its IP address, if that has changed.
        has_left: whether it has left the cluster.
        has_outage: whether it reports that its engine does not respond.
        may_serve: whether its containers probably work, although it is down.
    """
    status = NodeStatus(
        state=state,
        message=message,
        addr=node.status.addr if addr is None else addr,
        since=node.status.since if node.status.state == state else tx.now,
        has_left=has_left,
        has_outage=has_outage,
        may_serve=may_serve,
    )
    return msgspec.structs.replace(node, status=status)


def with_refusal(node: Node, reported: NodeDescription, refusal: str) -> Node:
    """Return a node whose session is refused, with its version and the reason.

    Its state stays: like any node without a session, it goes down at its deadline.
    """
    known = node.description or NodeDescription(hostname=reported.hostname)
    return msgspec.structs.replace(
        node,
        description=msgspec.structs.replace(known, stackd_version=reported.stackd_version),
        status=msgspec.structs.replace(node.status, message=refusal),
    )


def with_silence(node: Node, request: SessionRequest, now: Timestamp) -> Node:
    """Return a node that registers, with the stall or the silence that has just ended, if any.

    A node that has rebooted was not silent: it has neither tasks nor an earlier session.
    """
    was_alive = request.had_session or bool(request.running)
    was_missed = node.status.state == "down" and node.status.message == DOWN_MESSAGE
    if request.stall_ns >= _SHORTEST_STALL_NS:
        silence = Silence(ended_at=now, length_ns=request.stall_ns, is_stall=True)
    elif was_alive and was_missed:
        silence = Silence(ended_at=now, length_ns=max(0, now - node.status.since))
    else:
        return node
    return msgspec.structs.replace(node, silences=(*node.silences, silence)[-_KEPT_SILENCES:])


def is_restarting(node: Node) -> bool:
    """Whether the node's stackd has ended, and has time to start again."""
    return node.status.state == "unknown" and node.status.message == RESTART_MESSAGE


def check_address(addr: str) -> None:
    """Refuse an invalid node address: all nodes and the allocator rely on it.

    Args:
        addr: "" if the node does not know its own.

    Raises:
        InvalidArgument: it is not an IP address that other nodes can reach.
    """
    try:
        parsed = ipaddress.ip_address(addr) if addr else None
    except ValueError:
        is_valid = False
    else:
        is_valid = parsed is None or not (
            parsed.is_unspecified or parsed.is_multicast or "%" in addr
        )
    if not is_valid:
        raise InvalidArgument(
            f"invalid node address {addr[:_SHOWN]!r}: other nodes cannot reach it"
        )


def readable_note(note: str) -> str:
    """Return a node's note if it is printable, "" otherwise."""
    return note[:_LONGEST_NOTE] if note.isprintable() else ""


async def update_with_retries[T](store: ClusterStore, work: Callable[[Transaction], T]) -> T:
    """Update the store, with retries while it is too busy to accept changes."""
    while True:
        try:
            return await store.update(work)
        except NotLeader:
            raise
        except Unavailable as error:
            log.warning("cannot write to the store, retrying", error=str(error))
            await asyncio.sleep(_WRITE_RETRY_S)
