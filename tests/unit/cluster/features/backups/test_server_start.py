"""A restore waits for the real server of a container, and not for a temporary one."""

import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.features.backups.node import server_start
from cluster.features.backups.node.server_start import wait_for_server
from tests.support.root_mark import needs_root

SERVER = """
import socket, sys
kept = []
for line in sys.stdin:
    address, port = line.split()
    kept.append(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET))
    kept[-1].setsockopt(socket.SOL_IP, 15, 1)  # IP_FREEBIND, as no interface is up
    kept[-1].bind((address, int(port)))
    kept[-1].listen()
    print(flush=True)
"""
TEMPORARY = ("127.0.0.11 41000", "127.0.0.1 5431", "::1 5432", "::ffff:127.0.0.1 5433")


class Container:
    """A process in a network namespace; it opens the next of `listeners` at each inspection."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self.listeners: list[str] = []
        self.exposed = ["5432/tcp"]
        self.network = "none"

    async def inspect(self, container: str) -> dict[str, Any]:
        assert self.process.stdin
        assert self.process.stdout
        if self.listeners:
            print(self.listeners.pop(0), file=self.process.stdin, flush=True)
            assert self.process.stdout.readline()
        return {
            "Config": {"ExposedPorts": {port: {} for port in self.exposed}},
            "HostConfig": {"NetworkMode": self.network},
            "State": {"Running": True, "Pid": self.process.pid},
        }


@pytest.fixture
def container(monkeypatch: pytest.MonkeyPatch) -> Iterator[Container]:
    monkeypatch.setattr(server_start, "LOOK_S", 0)
    command = ["unshare", "--net", sys.executable, "-S", "-c", SERVER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as one:
        yield Container(one)


@needs_root
@pytest.mark.parametrize("real", ["0.0.0.0 5432", ":: 6000"])
async def test_the_wait_ends_with_the_first_port_beyond_loopback(container: Any, real: str) -> None:
    container.listeners = [*TEMPORARY, real, "0.0.0.0 80"]
    await wait_for_server(container, "db")
    assert container.listeners == ["0.0.0.0 80"]


@needs_root
async def test_on_the_network_of_the_host_only_exposed_ports_count(container: Any) -> None:
    container.network, container.listeners = "host", ["0.0.0.0 22", "0.0.0.0 5432", "0.0.0.0 80"]
    await wait_for_server(container, "db")
    assert container.listeners == ["0.0.0.0 80"]


@needs_root
async def test_a_container_without_a_tcp_port_is_not_waited_for(container: Any) -> None:
    container.exposed, container.listeners = ["53/udp"], ["127.0.0.1 53", "0.0.0.0 80"]
    await wait_for_server(container, "db")
    assert container.listeners == ["0.0.0.0 80"]


@needs_root
async def test_a_container_that_never_listens_is_restored_in_the_end(
    container: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server_start, "LONGEST_S", 0.05)
    container.listeners = ["127.0.0.1 5432"]
    await wait_for_server(container, "db")
