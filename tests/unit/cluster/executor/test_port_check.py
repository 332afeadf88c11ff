"""The check of a domain's port, on real sockets of this process."""

import asyncio
import math
import os
import socket
from ipaddress import IPv4Address
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.engine.freezes import Span, engine_time_s, freezes
from cluster.executor.ports import port_check
from cluster.executor.ports.domain_ports import DomainPorts
from cluster.executor.ports.port_check import PortCheck, may_hide_listeners
from cluster.model.tasks.observed_container import ObservedContainer
from cluster.model.tasks.task import Checks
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
        assert not look(port, 70).is_open
        server.accept()[0].close()
        assert look(port, 72).is_open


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
