"""Connections to managers that cannot be reached."""

import socket
from collections.abc import Iterator

import pytest

from cluster.rpc import channel as channel_module
from cluster.rpc.channel import NodeChannel
from cluster.rpc.error_status import NotConnected
from tools.support.identities import credentials


@pytest.fixture
def silent_addr() -> Iterator[str]:
    """An address where first packets are dropped, as the queue of its listener is full."""
    with socket.socket() as listener, socket.socket() as first, socket.socket() as second:
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        for one in (first, second):
            one.setblocking(False)
            one.connect_ex(listener.getsockname())
        yield f"127.0.0.1:{listener.getsockname()[1]}"


async def test_an_unreachable_manager_is_reported_soon(
    silent_addr: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(channel_module, "REACH_TIMEOUT_S", 0.1)
    with pytest.raises(NotConnected, match="cannot be reached: no response"):
        async with NodeChannel(silent_addr, credentials("w1", "worker")) as channel:
            await channel.reach()
