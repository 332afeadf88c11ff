"""Limits for the data that nodes can make managers store."""

import msgspec
import pytest
from msgspec.structs import replace

from cluster.dispatcher.attachments import update_attachments
from cluster.errors import InvalidArgument
from cluster.model.ids import NetworkId, NodeId, TaskId
from cluster.model.meta import Meta
from cluster.model.networks.attachment import Attachment, PlainEndpoint
from cluster.model.nodes.node import EngineDescription, NodeDescription
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.tasks.task import ContainerStatus, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.rpc.messages import PlainContainersRequest, SessionRequest, TaskStatusUpdate
from cluster.store.transaction import Transaction
from stack.version import VERSION
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.dispatcher.peers import leading, node
from tests.unit.cluster.dispatcher.task_reports import task, written
from tools.support.builders import make_state
from tools.support.identities import credentials

LONG = "x" * 1_000_000


def size_of(thing: object) -> int:
    return len(msgspec.msgpack.encode(thing))


def test_a_long_status_is_truncated_but_keeps_all_ports() -> None:
    ports = tuple(PortConfig(target_port=n, publish_mode="host") for n in range(1, 5000))
    running = replace(task("a", TaskState.RUNNING), endpoint_spec=EndpointSpec(ports=ports[:3000]))
    status = TaskStatus(
        state=TaskState.RUNNING,
        message=LONG,
        error=LONG,
        container=ContainerStatus(container_id=LONG, hostname=LONG, pid=7),
        ports=tuple(replace(port, name=LONG[:100]) for port in ports),
    )
    store = written(MemoryStore(running), TaskStatusUpdate(task_id=TaskId("a"), status=status))
    kept = store.view().task(TaskId("a")).status
    assert kept.ports == ports[:3000]
    assert kept.container.pid == 7
    assert size_of(replace(kept, ports=())) < 30_000


@leading(node("w1"))
async def test_a_description_that_is_too_large_is_refused(store, dispatcher) -> None:
    caller = credentials("w1", "worker").identity
    for count, is_fair in ((2000, True), (5000, False)):
        labels = {f"label-{n}": "x" * 64 for n in range(count)}
        description = NodeDescription(
            engine=EngineDescription(labels=labels), stackd_version=VERSION
        )
        stream = dispatcher.session(caller, SessionRequest(description=description))
        if is_fair:
            assert (await anext(stream)).node.description == description
        else:
            with pytest.raises(InvalidArgument, match="KiB, the limit is 256 KiB"):
                await anext(stream)
        await stream.aclose()


def test_a_long_attachment_is_truncated() -> None:
    place = Attachment(
        id=TaskId("p"),
        meta=Meta(),
        node_id=NodeId("a"),
        network_id=NetworkId("n"),
        address="10.0.0.2/24",
    )
    tx = Transaction(make_state(place), Timestamp(1))
    said = PlainEndpoint(
        id=place.id, container_id=LONG, name="box", aliases=("crate", *[LONG[:9999]] * 5000)
    )
    update_attachments(tx, place.node_id, PlainContainersRequest(endpoints=(said,)))
    (kept,) = tx.state.attachments
    assert (kept.endpoint.name, kept.endpoint.aliases[0]) == ("box", "crate")
    assert size_of(kept) < 30_000
