"""The check of a domain's port, on real sockets of this process."""

import asyncio
import math
import os
import socket
import subprocess
from contextlib import ExitStack
from ipaddress import IPv4Address
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.engine.freezes import Span, engine_time_s, freezes
from cluster.executor.ports import port_check
from cluster.executor.ports.domain_ports import DomainPorts
from cluster.executor.ports.port_check import PortCheck, may_hide_listeners
from cluster.model.tasks.observed_container import ObservedContainer, PortState
from cluster.model.tasks.task import Checks
from cluster.system import libc
from tests.support.root_mark import needs_root

pytestmark = needs_root

ADDRESS = "127.0.0.2"


@pytest.fixture
def look():
    check = PortCheck(IPv4Address(ADDRESS))
    return lambda port, now_s: check.look(os.getpid(), [port], now_s)[0]


@pytest.mark.parametrize(
    ("address", "takes_both", "place"),
    [
        ("0.0.0.0", False, ""),
        (ADDRESS, False, ""),
        ("::", True, ""),
        (f"::ffff:{ADDRESS}", True, ""),
        ("127.0.0.1", False, "127.0.0.1"),
        ("::", False, "IPv6"),
    ],
)
def test_a_port_is_open_exactly_if_a_visitor_could_connect(look, address, takes_both, place):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    server = socket.create_server((address, 0), family=family, dualstack_ipv6=takes_both)
    with server, socket.socket() as visitor:
        port = server.getsockname()[1]
        state = look(port, 0)
        assert state.is_open == (visitor.connect_ex((ADDRESS, port)) == 0)
    assert state.reason == (place and f"it listens only on {place}: have it listen on 0.0.0.0")


def test_a_port_may_close_for_a_moment(look):
    with socket.create_server((ADDRESS, 0)) as server:
        port = server.getsockname()[1]
        assert look(port, 0).is_open
    assert [look(port, now_s).is_open for now_s in (2, 4)] == [True, False]


def test_a_busy_server_is_open_and_one_that_hangs_is_not(look):
    with socket.create_server((ADDRESS, 0)) as server:
        port = server.getsockname()[1]
        for now_s in range(0, 61, 4):
            socket.create_connection((ADDRESS, port)).close()
            socket.create_connection((ADDRESS, port)).close()
            server.accept()[0].close()
            assert look(port, now_s).is_open
        assert look(port, 68).is_open
        assert look(port, 70) == PortState(port, is_open=False, is_busy=True)
        server.accept()[0].close()
        assert look(port, 72).is_open


@pytest.fixture
def own_network():
    """A process in a network namespace without other listeners, which this thread enters."""
    with subprocess.Popen(["sleep", "60"], preexec_fn=lambda: os.unshare(os.CLONE_NEWNET)) as child:  # noqa: PLW1509
        try:
            with libc.in_network_namespace(Path(f"/proc/{child.pid}/ns/net")):
                subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
                yield child.pid
        finally:
            child.kill()


@pytest.mark.parametrize(
    ("former", "listening", "at_first", "later"),
    [
        ((), (), {}, {}),
        ((), (8000,), {8000: True}, {8000: True}),
        ((8000,), (), {8000: False}, {8000: False}),
        ((8000,), (8001,), {8001: True}, {8001: True}),
        ((8000, 9100), (9100,), {8000: False, 9100: True}, {9100: True}),
    ],
    ids=["worker", "first start", "deaf", "moved", "one port less"],
)
def test_a_backend_must_listen_again(own_network, former, listening, at_first, later):
    check = PortCheck(None)
    with ExitStack() as servers:
        servers.enter_context(socket.create_server(("127.0.0.1", 7000)))
        for port in listening:
            servers.enter_context(socket.create_server(("", port)))
        for now_s, expected in ((0, at_first), (port_check.OTHER_PORTS_S, later)):
            states = check.look(own_network, former, now_s)
            assert {state.port: state.is_open for state in states} == expected


def test_a_backend_may_change_to_a_unix_socket_in_a_volume(own_network, tmp_path):
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "s"))
        assert PortCheck(None, [str(tmp_path)]).look(own_network, [8000], 0) == []
        assert PortCheck(None, ["/uploads"]).look(own_network, [8000], 0) != []


async def test_connections_that_wait_for_a_frozen_server_do_not_close_its_port(monkeypatch):
    monkeypatch.setattr(port_check, "MAX_ACCEPT_WAIT_S", 0.2)
    monkeypatch.setattr(freezes, "_spans", {"c": [Span(0, math.inf)]})
    options = {"stackyard.gateway": "1", "stackyard.address": ADDRESS}
    inspected = {"NetworkSettings": {"Networks": {"front": {"DriverOpts": options}}}}
    ports = DomainPorts(Mock(inspect=AsyncMock(return_value=inspected)))
    container = ObservedContainer(container_id="c", pid=os.getpid())
    with socket.create_server((ADDRESS, 0)) as server:
        port = server.getsockname()[1]
        checks = Checks(ports=(port,), awaited_ports=(port,))
        socket.create_connection((ADDRESS, port)).close()

        async def stays_open():
            await ports.states(container, checks)
            await asyncio.sleep(0.25)
            return (await ports.states(container, checks))[0].is_open

        assert await stays_open()
        freezes._spans["c"] = [Span(0, engine_time_s())]
        assert not await stays_open()


@pytest.mark.parametrize(
    ("settings", "may_hide"),
    [
        ({"Runtime": "runc", "CapAdd": ["CAP_CHOWN"]}, False),
        ({"Runtime": "runsc"}, True),
        ({"CapAdd": ["CAP_NET_ADMIN"]}, True),
        ({"Privileged": True}, True),
    ],
)
def test_sandboxes_and_routers_may_serve_a_port_without_a_listener(settings, may_hide):
    assert may_hide_listeners({"HostConfig": settings}) == may_hide
