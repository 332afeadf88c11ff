"""The removal of a node waits for a demotion that is under way."""

import asyncio

from msgspec.structs import replace

from cluster.model.nodes.node import ManagerStatus
from tests.compat.memory_node import MemoryNode
from tests.unit.cluster.api.api_client import Client
from tools.support.builders import make_node


async def test_a_manager_is_removed_once_its_demotion_has_ended(
    manager: Client, local_node: MemoryNode
) -> None:
    store = local_node.memory
    assert store is not None
    worker = make_node("leaving", state="down")
    store.put(replace(worker, manager_status=ManagerStatus(raft_id=2, addr="192.0.2.2:2377")))
    removal = asyncio.ensure_future(manager("DELETE", "/nodes/leaving"))
    await asyncio.sleep(0.3)
    assert not removal.done()
    store.put(replace(store.view().node(worker.id), manager_status=None))
    assert await removal == (200, b"")
    assert store.view().node(worker.id) is None
