"""The diagnosis of one manager when there is no leader, and that of a locked manager."""

import socket
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from cluster.daemon.membership.state_dir import Membership
from cluster.daemon.roles.leaderless_diagnosis import diagnose_locked, diagnose_managers
from cluster.errors import NotLeader
from cluster.model.ids import ClusterId, NodeId
from cluster.model.nodes.node import IssuedCertificate, ManagerStatus, Node
from cluster.model.units import Timestamp
from cluster.rpc.error_status import NotConnected
from tests.support.manual_clock import START
from tools.support.builders import make_node, make_state


class Channel:
    """A manager at an address; only "up" ones respond, and know no leader."""

    def __init__(self, addr: str, up: set[str]) -> None:
        self._addr, self._up = addr, up

    async def __aenter__(self) -> Channel:
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    async def call(self, *_: Any, **__: Any) -> None:
        raise NotLeader("nobody leads") if self._addr in self._up else NotConnected("away")


def manager(number: int, port: int) -> Node:
    status = ManagerStatus(raft_id=number, addr=f"127.0.0.1:{port}")
    return replace(make_node(f"n{number}", hostname=f"h{number}"), manager_status=status)


def closed_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port: int = closed.getsockname()[1]
    return port


async def diagnosed(up: set[int], voters: tuple[int, ...] = (1, 2, 3)) -> list[tuple[str, str]]:
    nodes = [manager(number, closed_port()) for number in (1, 2, 3)]
    addrs = {n.manager_status.addr for n in nodes if n.manager_status and int(n.id[1:]) in up}

    def connect(addr: str) -> Any:
        return Channel(addr, addrs)

    driver = SimpleNamespace(raft_id=1, conf=SimpleNamespace(voters=voters))
    store: Any = SimpleNamespace(view=lambda: make_state(*nodes), driver=driver)
    findings = await diagnose_managers(store, connect, START)
    assert {(one.severity, one.check) for one in findings} == {("error", "managers")}
    has_steps = "let h1 take over with `sudo stack cluster init" in findings[-1].remedy
    assert has_steps == (not up)
    return [(one.node, one.text) for one in findings]


async def test_unreachable_managers_are_named_with_the_reason() -> None:
    two, three, own = await diagnosed(set())
    assert two == ("h2", "does not respond as a manager: Connection refused")
    assert three[0] == "h3"
    assert own[0] == "h1"
    assert "1 of 3 managers respond, 2 are needed" in own[1]
    assert "services were not checked" in own[1]


async def test_managers_that_respond_but_elect_no_leader_are_not_blamed() -> None:
    [(node, text)] = await diagnosed({2, 3})
    assert node == "h1"
    assert "3 of 3 managers respond" in text


async def test_an_expired_manager_is_named_and_no_new_cluster_is_offered() -> None:
    def connect(addr: str) -> Any:
        return Channel(addr, set())

    ended = (IssuedCertificate(digest="", not_after=Timestamp(START - 1)),)
    with socket.create_server(("127.0.0.1", 0)) as listening:
        expired = replace(manager(2, listening.getsockname()[1]), certificates=ended)
        state = make_state(manager(1, closed_port()), expired)
        driver = SimpleNamespace(raft_id=1, conf=SimpleNamespace(voters=(1, 2)))
        store: Any = SimpleNamespace(view=lambda: state, driver=driver)
        other, own = await diagnose_managers(store, connect, START)
    assert (other.check, other.node) == ("certificates", "h2")
    assert "stack cluster renew" in own.remedy
    assert "--force-new-cluster" not in own.remedy


async def test_only_voting_managers_count() -> None:
    learner, own = await diagnosed({2}, voters=(1, 2))
    assert learner[0] == "h3"
    assert "2 of 2 managers respond" in own[1]
    own = (await diagnosed({2, 3}, voters=(1, 2, 3, 4, 5)))[-1]
    assert "3 of 5 managers respond" in own[1]


async def test_a_locked_manager_reports_itself_and_unreachable_managers() -> None:
    other = f"127.0.0.1:{closed_port()}"
    locked = Membership(
        node_id=NodeId("n1"),
        cluster_id=ClusterId("c"),
        role="manager",
        listen_addr="0.0.0.0:2377",
        advertise_addr="127.0.0.1",
        managers=("127.0.0.1:2377", other),
    )
    first, second = await diagnose_locked(locked, "h1")
    assert (first.node, first.remedy) == ("h1", "'stack cluster unlock' here")
    assert "is locked" in first.text
    assert second.text == f"cannot connect to the manager at {other}: Connection refused"
