import asyncio

import pytest
from msgspec.structs import replace

from cluster.daemon.membership import encryption_key
from cluster.daemon.membership.encryption_key import EncryptionKey
from cluster.model.networks.encryption import KeyStatus, NodeKey, WireGuardInfo
from cluster.model.nodes.node import NodeDescription
from stack.engine_api.well_known import RETIRED_KEY_LABEL
from tools.support.builders import make_node


class KeyStore:
    """The part of a network process that keeps a key."""

    status = KeyStatus()

    async def key(self) -> KeyStatus:
        return self.status

    async def put_key(self, key: NodeKey) -> KeyStatus:
        self.status = KeyStatus(node_id=key.node_id, info=WireGuardInfo(public_key=key.public_key))
        return self.status


async def test_a_retired_key_stays_in_use_until_the_leader_has_the_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(encryption_key, "NOTICE_S", 0)
    changed = asyncio.Event()
    key = EncryptionKey(KeyStore(), "a", changed.set)
    first = await key.describe()
    node = make_node("a")
    node = replace(node, spec=replace(node.spec, labels={RETIRED_KEY_LABEL: first.public_key}))

    key.follow(node)
    announced = await key.describe()
    assert announced.public_key == first.public_key
    assert announced.next_public_key not in {"", first.public_key}
    key.follow(node)  # from a leader that has not stored it
    await asyncio.sleep(0.01)
    assert await key.describe() == announced

    changed.clear()
    key.follow(replace(node, description=NodeDescription(wireguard=announced)))
    await changed.wait()
    for _ in range(2):
        assert await key.describe() == WireGuardInfo(public_key=announced.next_public_key)
