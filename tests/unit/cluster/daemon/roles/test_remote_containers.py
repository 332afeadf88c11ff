"""The records that managers make at the leader about containers of other nodes."""

import asyncio
from typing import cast

import pytest

from cluster.daemon.roles.leave import LEADER_TIMEOUT_S
from cluster.daemon.roles.remote_containers import HASTY_S, HASTY_TIMEOUT_S, RemoteContainers
from cluster.dispatcher.dispatcher import Dispatcher
from cluster.errors import ClusterError
from cluster.model.audit import AuditedChange, Author
from cluster.replication.replicated_store import ReplicatedStore
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import in_virtual_time


@in_virtual_time
async def test_only_the_first_record_waits_for_a_leader() -> None:
    async def no_leader() -> None:
        return None

    store = MemoryStore()
    store.is_leader = False
    containers = RemoteContainers(
        cast("ReplicatedStore", store),
        cast("Dispatcher", None),
        lambda: "id",
        own_addr="",
        channel_to_leader=no_leader,
    )
    author, change = Author(name="root"), AuditedChange(deed="updated", kind="container", name="a")
    now = asyncio.get_running_loop().time

    async def record() -> float:
        began = now()
        with pytest.raises(ClusterError):
            await containers.record(author, "exec", "", change)
        return now() - began

    assert await record() >= LEADER_TIMEOUT_S
    assert await record() <= HASTY_TIMEOUT_S + 0.1
    await asyncio.sleep(HASTY_S)
    assert await record() >= LEADER_TIMEOUT_S
    store.is_leader = True
    await containers.record(author, "exec", "", change)
    store.is_leader = False
    assert await record() >= LEADER_TIMEOUT_S, "there was one in between"
