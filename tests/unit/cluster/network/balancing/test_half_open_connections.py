"""Connections that are half open while their task is withdrawn from a balancer."""

import pytest

from cluster.model.ids import TaskId
from cluster.model.networks.network_view import EndpointState, TaskEndpoint
from cluster.network.balancing.half_open_connections import (
    POLL_INTERVAL_S,
    TIMEOUT_S,
    HalfOpenConnections,
)
from cluster.network.kernel.conntrack import SYN_RECEIVED, SYN_SENT, Connection

ESTABLISHED = 3


def connection(client_port: int, state: int, reply_source: str = "10.0.1.3") -> Connection:
    return Connection(
        protocol=6,
        client="10.0.1.9",
        destination="10.0.1.200",
        destination_port=80,
        reply_source=reply_source,
        state=state,
        tuple_bytes=bytes([client_port]),
        zone=b"",
    )


class FakeConntrack:
    """Connections of a kernel, by the port of their client."""

    def __init__(self) -> None:
        self.known: dict[int, Connection] = {}

    def see(self, client_port: int, state: int, reply_source: str = "10.0.1.3") -> None:
        self.known[client_port] = connection(client_port, state, reply_source)

    def count(self) -> int:
        return len(self.known)

    def half_open(self) -> list[Connection]:
        return [one for one in self.known.values() if one.state in {SYN_SENT, SYN_RECEIVED}]

    def delete(self, connection: Connection) -> None:
        del self.known[connection.tuple_bytes[0]]


class Poller:
    """Polls as often as useful."""

    def __init__(self, conntrack: FakeConntrack) -> None:
        self.now_s = 0.0
        self.half_open = HalfOpenConnections(conntrack, monotonic_s=lambda: self.now_s)  # type: ignore[arg-type]

    def withdraw(self, *addresses: str) -> None:
        self.half_open.withdraw(addresses)

    def is_done(self, after_s: float = POLL_INTERVAL_S) -> bool:
        self.now_s += after_s
        return not self.half_open.poll()


@pytest.fixture
def conntrack() -> FakeConntrack:
    return FakeConntrack()


@pytest.fixture
def poller(conntrack: FakeConntrack) -> Poller:
    return Poller(conntrack)


def test_established_connections_and_those_to_other_tasks_are_ignored(
    poller: Poller, conntrack: FakeConntrack
) -> None:
    conntrack.see(1, SYN_SENT)
    assert poller.is_done()  # no task was withdrawn
    conntrack.see(1, ESTABLISHED)
    conntrack.see(2, SYN_SENT, reply_source="10.0.1.4")
    poller.withdraw("10.0.1.3")
    assert poller.is_done()
    assert conntrack.count() == 2


def test_a_connection_that_is_established_between_polls_is_kept(
    poller: Poller, conntrack: FakeConntrack
) -> None:
    conntrack.see(1, SYN_SENT)
    poller.withdraw("10.0.1.3")
    assert not poller.is_done()
    conntrack.see(1, ESTABLISHED)
    assert poller.is_done()
    assert conntrack.count() == 1


def test_an_unanswered_connection_is_deleted(poller: Poller, conntrack: FakeConntrack) -> None:
    conntrack.see(1, SYN_SENT)
    poller.withdraw("10.0.1.3")
    assert not poller.is_done()
    conntrack.see(2, SYN_SENT)  # chosen before the change, seen after it
    assert not poller.is_done()
    assert list(conntrack.known) == [2]
    assert poller.is_done()
    assert not conntrack.known


def test_concurrent_polls_do_not_shorten_the_interval(
    poller: Poller, conntrack: FakeConntrack
) -> None:
    conntrack.see(1, SYN_SENT)
    poller.withdraw("10.0.1.3")
    for _ in range(3):
        assert not poller.is_done(after_s=POLL_INTERVAL_S / 4)
    assert conntrack.known


@pytest.mark.parametrize("polls", [(TIMEOUT_S / 2, TIMEOUT_S), (TIMEOUT_S,)])
def test_a_late_poll_deletes_unanswered_connections(
    poller: Poller, conntrack: FakeConntrack, polls: tuple[float, ...]
) -> None:
    conntrack.see(1, SYN_SENT)
    poller.withdraw("10.0.1.3")
    assert [poller.is_done(after_s) for after_s in polls][-1]
    assert not conntrack.known


def test_an_answered_connection_is_awaited_and_kept(
    poller: Poller, conntrack: FakeConntrack
) -> None:
    conntrack.see(1, SYN_RECEIVED)
    poller.withdraw("10.0.1.3")
    assert not poller.is_done()
    assert not poller.is_done(TIMEOUT_S / 2)
    assert poller.is_done(TIMEOUT_S / 2)
    assert conntrack.count() == 1


@pytest.mark.parametrize("after_s", [POLL_INTERVAL_S, TIMEOUT_S])
def test_connections_of_an_earlier_change_do_not_count_as_unanswered(
    poller: Poller, conntrack: FakeConntrack, after_s: float
) -> None:
    """A new connection from the same client port gets its own task."""
    conntrack.see(1, SYN_SENT)
    poller.withdraw("10.0.1.3")
    assert not poller.is_done()
    assert poller.is_done(after_s)
    conntrack.see(1, SYN_SENT, reply_source="10.0.1.4")
    poller.withdraw("10.0.1.4")
    assert not poller.is_done()
    assert list(conntrack.known) == [1]


def endpoint(address: str, task_id: str = "t", state: EndpointState = "serving") -> TaskEndpoint:
    return TaskEndpoint(
        task_id=TaskId(task_id), name="web.1", address=address, node_index=1, state=state
    )


def test_a_task_is_withdrawn_when_it_stops_serving(
    poller: Poller, conntrack: FakeConntrack
) -> None:
    tracked, others = poller.half_open, endpoint("10.0.1.4")
    assert tracked.follow([endpoint("10.0.1.3"), others]), "tasks may have ended before the start"
    assert not tracked.follow([endpoint("10.0.1.3"), others])
    conntrack.see(1, SYN_SENT)
    assert poller.is_done()
    assert tracked.follow([endpoint("10.0.1.3", state="draining"), others])
    assert not poller.is_done()
    assert not tracked.has_ended("10.0.1.3")


def test_the_task_of_an_address_has_ended_also_if_another_has_it(poller: Poller) -> None:
    tracked = poller.half_open
    tracked.follow([endpoint("10.0.1.3"), endpoint("10.0.1.4"), endpoint("10.0.1.5")])
    assert tracked.follow([endpoint("10.0.1.3"), endpoint("10.0.1.4", "another")])
    ended = [tracked.has_ended(f"10.0.1.{n}") for n in (3, 4, 5)]
    assert ended == [False, True, True]
