"""A pause ends although commands were starting in the container when it began."""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import docker
import pytest
from docker.models.containers import Container

from cluster.features.volumes.node import pause_guard
from tools.lab.cluster import Cluster

HOST = 1
CLIENTS = 3
PAUSES = 40  # only some of them meet a command at the wrong moment
HANG_S = 120


@pytest.fixture
def busy(cluster: Cluster) -> Iterator[Container]:
    """A container in which several clients start one command after the other."""
    done = threading.Event()

    def start_commands() -> None:
        while not done.wait(0.02):
            with contextlib.suppress(docker.errors.APIError):  # it is paused
                container.exec_run("true", detach=True)

    url = f"unix://{cluster.lab.host(HOST).engine_socket}"
    with contextlib.closing(docker.DockerClient(base_url=url)) as client:
        container = client.containers.run(
            "stackyard/test:1", "sleep 9999", network_mode="none", detach=True
        )
        with ThreadPoolExecutor(CLIENTS) as threads:
            clients = [threads.submit(start_commands) for _ in range(CLIENTS)]
            yield container
            done.set()
        container.remove(force=True)
    assert [one.exception() for one in clients] == [None] * CLIENTS


def pause(cluster: Cluster, container: Container, limit_s: float) -> str:
    """Run the guard on the host, where it finds the control group, and return its first line."""
    time.sleep(0.1)  # the clients get going again
    guard = (sys.executable, "-I", "-S", pause_guard.__file__)
    command = (*guard, "/run/docker.sock", str(limit_s), container.id)
    return cluster.lab.enter(HOST, *command, timeout_s=HANG_S).stdout.splitlines()[0]


def test_starting_commands_do_not_prevent_a_pause(cluster: Cluster, busy: Container) -> None:
    assert {pause(cluster, busy, 60) for _ in range(PAUSES)} == {"paused"}
    assert busy.exec_run("echo running").output == b"running\n"


def test_a_pause_that_reaches_its_limit_early_leaves_nothing_frozen(
    cluster: Cluster, busy: Container
) -> None:
    for number in range(PAUSES):
        pause(cluster, busy, number / 200)
    assert busy.exec_run("echo running").output == b"running\n"
