"""A manager that attaches plain containers to networks."""

from typing import Any

from msgspec.structs import replace

from cluster.allocator.address_allocator import AddressCursors
from cluster.dispatcher.attachments import attach, update_attachments
from cluster.model.ids import NodeId, TaskId
from cluster.model.networks.attachment import PlainEndpoint
from cluster.model.units import Timestamp
from cluster.rpc.messages import AttachRequest, AttachResponse, PlainContainersRequest
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from tools.support.builders import make_node, make_state

A = NodeId("a")
NOW = Timestamp(1)


class Manager:
    """A state that is changed step by step."""

    def __init__(self, *items: Any) -> None:
        nodes = [
            replace(make_node(n, addr="192.0.2.1"), network_index=i)
            for i, n in ((1, "a"), (2, "b"))
        ]
        self.state: ClusterState = make_state(*nodes, *items)
        self.cursors = AddressCursors()
        self.count = 0

    def attach(self, network: str = "yard", address: str = "", node: NodeId = A) -> AttachResponse:
        self.count += 1
        tx = Transaction(self.state, NOW)
        request = AttachRequest(network=network, address=address)
        given = attach(tx, node, request, TaskId(f"p{self.count}"), self.cursors)
        self.state = self.state.apply(tx.changes)
        return given

    def report(
        self, *endpoints: PlainEndpoint, now: int = NOW, released: tuple[str, ...] = ()
    ) -> int:
        tx = Transaction(self.state, Timestamp(now))
        request = PlainContainersRequest(
            endpoints=endpoints, released=tuple(TaskId(r) for r in released)
        )
        unseen = update_attachments(tx, A, request)
        self.state = self.state.apply(tx.changes)
        return unseen

    def held(self) -> list[str]:
        return [attachment.address for attachment in self.state.attachments]


def seen(attachment_id: str, *, is_running: bool = True) -> PlainEndpoint:
    return PlainEndpoint(
        id=TaskId(attachment_id),
        container_id=f"container-{attachment_id}",
        name="box",
        aliases=("crate",),
        is_running=is_running,
    )
