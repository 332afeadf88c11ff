"""Holds the leader's side of a node's session.

A `Session` records which network views the node was sent and has applied, and why the session
ended. `session_message` builds what `dispatcher` streams to the node about the node as a whole.
"""

import asyncio
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from cluster.dispatcher.assignments import Assignments
from cluster.dispatcher.heartbeats import beat_period_s
from cluster.errors import ClusterError, NotFound
from cluster.model.ids import NetworkId, NodeId, TaskId
from cluster.model.messages.closed_ports import PortsOrder
from cluster.model.messages.diagnosis import DiagnosisOrder
from cluster.model.messages.network_counters import CountersOrder
from cluster.model.messages.node_images import ImagesOrder
from cluster.model.messages.node_paths import PathsOrder
from cluster.model.messages.usage import UsageOrder
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS
from cluster.rpc.messages import LineOrder, ManagerAddress, SessionMessage
from cluster.store.state import ClusterState

CROWDED_NODES: Final = 100
"""With more nodes, a second connection for each takes too much of the leader's memory."""

RETURNS_A_SECOND: Final = 12
"""The rate at which the nodes of such a cluster return to a new leader; it takes half of a core."""


Order = (
    DiagnosisOrder | CountersOrder | ImagesOrder | PathsOrder | PortsOrder | UsageOrder | LineOrder
)
"""What a node is told in its session's messages, until it has responded."""


class Session:
    """A registered node.

    Its streams wait for an event, compare the state with what was sent, and send the difference.
    Changes during a send are in the next message.
    """

    def __init__(self, node_id: NodeId, session_id: str, heartbeat_key: str) -> None:
        """Open a session."""
        self.node_id = node_id
        self.id = session_id
        self.heartbeat_key = heartbeat_key
        self.node_changed = asyncio.Event()
        self.tasks_changed = asyncio.Event()
        self.streams: list[Assignments] = []  # the open ones
        self.drained: frozenset[TaskId] = frozenset()  # its tasks that get no new connections
        self._sent_state = 0  # revision of the state that its view was made from
        self._sent_view = 0  # revision of the last view sent
        self._applied_view = 0
        self._failed: frozenset[NetworkId] = frozenset()  # networks that could not be set up
        self._end: ClusterError | None = None

    def end(self, reason: ClusterError) -> None:
        """Make the streams fail with `reason`; only the first reason counts."""
        if self._end is None:
            self._end = reason
        self.node_changed.set()
        self.tasks_changed.set()

    def note_sent(self, state_revision: int, view_revision: int) -> None:
        """Record that the node was sent its view of a revision of the state."""
        self._sent_state = state_revision
        self._sent_view = view_revision

    def note_applied(self, view_revision: int, failed: Iterable[NetworkId] = ()) -> None:
        """Record that the node has applied a view; ignore one that was not sent in this session.

        Args:
            view_revision: of the view.
            failed: networks that could not be set up.
        """
        if self._applied_view <= view_revision <= self._sent_view:
            self._applied_view = view_revision
            self._failed = frozenset(failed)

    def has_applied(self, state_revision: int, networks: Iterable[NetworkId]) -> bool:
        """Whether the node has applied `networks` as they were at `state_revision`, or later.

        A view has the revision of the state from which it was made. While views change all the
        time, an applied view counts even if another one was sent since.
        """
        if not self._failed.isdisjoint(networks):
            return False
        if self._applied_view >= state_revision:
            return True
        return self._sent_state >= state_revision and self._applied_view >= self._sent_view

    def check(self) -> None:
        """Check that the session has not ended.

        Raises:
            ClusterError: the reason why it ended.
        """
        if self._end is not None:
            raise self._end


def session_message(
    state: ClusterState,
    session: Session,
    orders: Sequence[Order] = (),
) -> SessionMessage:
    """Return what a node must know of itself and of the managers, with the `orders` for it.

    Raises:
        NotFound: the node or the cluster is not in the store.
    """
    node = state.node(session.node_id)
    cluster = state.cluster
    if node is None or cluster is None:
        raise NotFound(f"node {session.node_id} is not in the store")
    managers = tuple(
        ManagerAddress(node_id=manager.id, addr=manager.manager_status.addr)
        for manager in state.nodes.find("manager", "")
        if manager.manager_status is not None
    )
    period_s = beat_period_s(cluster.heartbeat_period_ns / SECOND_NS, len(state.nodes))
    return SessionMessage(
        session_id=session.id,
        node=node,
        managers=managers,
        heartbeat_period_ns=round(period_s * SECOND_NS),
        root_ca_pem=cluster.root_ca.cert_pem,
        issuer_pem=cluster.signing_root.cert_pem,
        diagnosis=next((one for one in orders if isinstance(one, DiagnosisOrder)), None),
        counters=tuple(one for one in orders if isinstance(one, CountersOrder)),
        images=tuple(one for one in orders if isinstance(one, ImagesOrder)),
        generation=cluster.generation,
        usage=tuple(one for one in orders if isinstance(one, UsageOrder)),
        lines=tuple(one for one in orders if isinstance(one, LineOrder)),
        heartbeat_key=session.heartbeat_key,
        paths=tuple(one for one in orders if isinstance(one, PathsOrder)),
        ports=tuple(one for one in orders if isinstance(one, PortsOrder)),
        is_crowded=len(state.nodes) > CROWDED_NODES,
        spread_s=spread_s(state, node),
        log_retention=cluster.log_retention,
    )


def spread_s(state: ClusterState, node: Node | None = None) -> float:
    """Return how long a node may delay its return to a new leader; the leader allows for that."""
    if len(state.nodes) <= CROWDED_NODES or (node and node.manager_status):
        return 0.0
    return len(state.nodes) // RETURNS_A_SECOND


def has_changed(sent: SessionMessage | None, message: SessionMessage) -> bool:
    """Whether the message contains anything that the node neither was sent nor reported itself."""
    return sent is None or _without_own_reports(sent) != _without_own_reports(message)


def _without_own_reports(message: SessionMessage) -> SessionMessage:
    """Return a message without the members that change when the node itself reports."""
    node = message.node
    own = msgspec.structs.replace(
        node,
        meta=type(node.meta)(),
        status=type(node.status)(),
        description=None,
        certificates=(),
        volumes=None,
    )
    return msgspec.structs.replace(message, node=own)
