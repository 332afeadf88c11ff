"""The limits for unauthenticated connections, in virtual time."""

import asyncio
from collections.abc import Callable

import pytest

from cluster.rpc.connection_limit import (
    CLIENT_TIMEOUT_S,
    SERVER_TIMEOUT_S,
    ConnectionLimit,
    UnauthenticatedClient,
)
from tests.support.open_file_limit import open_file_limit
from tests.support.virtual_time import in_virtual_time, jump


def few() -> ConnectionLimit:
    """A server's limit: at most 40, and 20 of one address."""
    with open_file_limit(320):
        return ConnectionLimit()


class Connections:
    """Records which connections were closed."""

    def __init__(self) -> None:
        self.closed: list[str] = []

    def named(self, name: str) -> Callable[[], None]:
        return lambda: self.closed.append(name)


@in_virtual_time
async def test_silent_clients_are_disconnected_and_authenticated_ones_are_not() -> None:
    limit, connections = ConnectionLimit(), Connections()
    names = ("silent", "halfway", "proven")
    silent, halfway, proven = (limit.admit("a", connections.named(name)) for name in names)
    assert silent
    assert halfway
    assert proven
    halfway.received()
    proven.release()
    await asyncio.sleep(CLIENT_TIMEOUT_S - 0.1)
    assert connections.closed == []
    await asyncio.sleep(0.2)
    assert connections.closed == ["silent"]
    await asyncio.sleep(SERVER_TIMEOUT_S)
    assert connections.closed == ["silent", "halfway"]
    await asyncio.sleep(1000)
    assert connections.closed == ["silent", "halfway"]


@in_virtual_time
async def test_a_stall_of_this_process_does_not_disconnect_clients() -> None:
    connections = Connections()
    assert ConnectionLimit().admit("a", connections.named("it"))
    await asyncio.sleep(1)
    jump(60)
    await asyncio.sleep(CLIENT_TIMEOUT_S - 1)
    assert connections.closed == []
    await asyncio.sleep(2)
    assert connections.closed == ["it"]


@in_virtual_time
async def test_each_response_restarts_the_clients_timeout() -> None:
    connections = Connections()
    client = ConnectionLimit().admit("a", connections.named("it"))
    assert client
    for _ in range(5):
        await asyncio.sleep(CLIENT_TIMEOUT_S - 1)
        client.received()
        client.received()
        await asyncio.sleep(SERVER_TIMEOUT_S - 1)
        client.responded()
        client.responded()
    assert connections.closed == []


@in_virtual_time
async def test_one_address_cannot_use_up_the_limit() -> None:
    limit, connections = few(), Connections()
    entered = [limit.admit("a", connections.named(str(n))) for n in range(30)]
    assert [one is not None for one in entered] == [True] * 20 + [False] * 10
    assert all(limit.admit("b", connections.named("b")) for _ in range(20))
    assert not limit.ensure_room()
    assert limit.admit("c", connections.named("c")) is None
    assert connections.closed == []


@pytest.mark.parametrize(("has_spoken", "fair_s"), [(False, 1.0), (True, 5.0)])
@in_virtual_time
async def test_slow_clients_are_disconnected_to_make_room(has_spoken: bool, fair_s: float) -> None:
    limit, connections = few(), Connections()
    for number in range(20):
        entered = limit.admit("a", connections.named(str(number)))
        assert entered
        if has_spoken:
            entered.received()
    await asyncio.sleep(fair_s - 0.1)
    assert limit.admit("a", connections.named("early")) is None
    await asyncio.sleep(0.2)
    assert limit.admit("a", connections.named("late"))
    assert connections.closed == ["0"]


@in_virtual_time
async def test_an_ended_connection_is_not_counted() -> None:
    limit, connections = few(), Connections()
    for _ in range(100):
        entered = limit.admit("a", connections.named("it"))
        assert entered
        entered.release()
        entered.release()
    assert connections.closed == []


@in_virtual_time
async def test_refused_connections_do_not_each_search_all_clients(monkeypatch) -> None:
    looks: list[object] = []
    monkeypatch.setattr(UnauthenticatedClient, "is_slow", property(looks.append))
    limit = few()
    for _ in range(1000):
        limit.admit("a", list)
    assert len(looks) == 20
