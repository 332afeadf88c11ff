"""Two nodes, and what they answer the doctor."""

from typing import Any

from msgspec.structs import replace

from cluster.dispatcher.node_queries import Response
from cluster.model.messages.diagnosis import NetworkDiagnosis, NodeDiagnosis, PeerReach
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS, Timestamp
from tools.support.builders import make_node

NOW = Timestamp(1_000_000 * SECOND_NS)


def node(name: str, index: int, **options: Any) -> Node:
    return replace(make_node(name, addr=f"192.0.2.{index}", **options), network_index=index)


def response(
    *peers: PeerReach,
    offset_s: float = 0.0,
    managers: dict[str, str] | None = None,
    mtu: int = 1450,
    **network: Any,
) -> Response[NodeDiagnosis]:
    """A response after five seconds, and a tenth each way, by a clock that may differ."""
    asked = NOW + round((offset_s + 0.1) * SECOND_NS)
    return Response(
        sent_at=NOW,
        received_at=Timestamp(NOW + round(5.2 * SECOND_NS)),
        content=NodeDiagnosis(
            asked_at=Timestamp(asked),
            answered_at=Timestamp(asked + 5 * SECOND_NS),
            managers=managers or {},
            network=NetworkDiagnosis(mtu=mtu, peers=peers, **network),
        ),
    )


A, B = node("a", 1), node("b", 2)
