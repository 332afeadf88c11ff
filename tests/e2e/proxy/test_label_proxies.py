"""The examples with Traefik and caddy-docker-proxy, on a manager that does not lead.

The lab has no registry, so each proxy runs in the test image. Traefik is the real program. Of
caddy-docker-proxy only Caddy is: see client_scripts/caddy_labels.py.
"""

import json
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import HOSTS, Cluster, wait_for
from tools.lab.programs import tool

SCRIPTS = Path(__file__).parent / "client_scripts"
FOLLOWER = 2

ASK = """
import http.client, socket, ssl, sys
address, name = sys.argv[1:]
connection = http.client.HTTPConnection(name)
plain = socket.create_connection((address, 443), 5)
connection.sock = ssl._create_unverified_context().wrap_socket(plain, server_hostname=name)
connection.request("GET", "/")
print(connection.getresponse().read().decode().strip())
"""


@pytest.fixture
def two_managers(cluster: Cluster) -> Iterator[Cluster]:
    """The leader takes no tasks."""
    cluster.stack("node", "promote", f"h{FOLLOWER}")
    try:
        wait_for("a second manager", lambda: cluster.api("GET", "/services", host=FOLLOWER) == [])
        cluster.stack("node", "update", "--availability", "pause", "h1")
        yield cluster
    finally:
        cluster.stack("node", "demote", f"h{FOLLOWER}")
        wait_for("one manager", lambda: not cluster.swarm_state(FOLLOWER)["ControlAvailable"])


def deploy(cluster: Cluster, example: str, proxy: dict[str, Any], **variables: str) -> None:
    directory = cluster.lab.host(1).stackd_socket.parent.parent / "{{.Node.Hostname}}"
    stackd = {
        "type": "bind",
        "source": str(directory),
        "target": "/run/stackyard",
        "read_only": True,
    }
    here = {**proxy, "image": "stackyard/test:1", "volumes": [*proxy["volumes"], stackd]}
    files = ("-c", f"compose_examples/{example}/docker-compose.yml")
    files += ("-c", cluster.compose_file({"services": {"proxy": here}}))
    options = ("--stable", "0", "--resolve-image", "never")
    cluster.stack("deploy", *files, *options, "example", env=variables)


def wait_for_answers(cluster: Cluster, name: str) -> None:
    """From any task: the proxy keeps its connection to the virtual address."""
    answers = {
        f"Hello from container {one.id[:12]}" for one in cluster.wait_running("example_web", 3)
    }

    def answers_at(host: int) -> bool:
        ask = (sys.executable, "-c", ASK, cluster.address(host), name)
        return cluster.lab.enter(host % len(HOSTS) + 1, *ask).stdout.strip() in answers

    for host in HOSTS:
        wait_for(f"{name} through h{host}", partial(answers_at, host))


@pytest.mark.variant(of="test_dockers_client_can_do_everything_through_a_follower")
def test_the_example_with_traefik_serves_from_each_manager(two_managers: Cluster) -> None:
    cluster = two_managers
    proxy = {"entrypoint": ["/tools/bin/traefik"], "volumes": [f"{tool('traefik')}:/tools:ro"]}
    deploy(cluster, "traefik", proxy)
    assert [one.host for one in cluster.wait_running("example_proxy", 1)] == [FOLLOWER]
    wait_for_answers(cluster, "localhost")
    assert "ERR" not in cluster.docker("service", "logs", "example_proxy").stdout

    cluster.stack("node", "update", "--availability", "active", "h1")
    cluster.stack("node", "update", "--availability", "drain", f"h{FOLLOWER}")
    wait_for(
        "the proxy on h1", lambda: [c.host for c in cluster.containers("example_proxy")] == [1]
    )
    wait_for("h2 to be empty", lambda: FOLLOWER not in {c.host for c in cluster.containers()})
    wait_for_answers(cluster, "localhost")


@pytest.mark.variant(of="test_dockers_client_can_do_everything_through_a_follower")
def test_the_requests_of_caddy_docker_proxy_find_its_example(two_managers: Cluster) -> None:
    cluster = two_managers
    proxy = {
        "entrypoint": ["python3", "/scripts/caddy_labels.py"],
        "environment": {"XDG_DATA_HOME": "/data"},
        "init": True,
        "volumes": [f"{tool('caddy')}:/tools:ro", f"{SCRIPTS}:/scripts:ro"],
    }
    deploy(cluster, "caddy-docker-proxy", proxy)
    (first,) = cluster.wait_running("example_proxy", 1)
    assert first.host == FOLLOWER
    wait_for_answers(cluster, "localhost")

    deploy(cluster, "caddy-docker-proxy", proxy, DOMAIN="other.localhost")
    wait_for_answers(cluster, "other.localhost")  # by an event: the stand-in does not poll
    assert cluster.container_ids("example_proxy") == {first.id}
    logs = cluster.docker("service", "logs", "--raw", "example_proxy").stdout.splitlines()
    found = json.loads([line for line in logs if line.startswith("found ")][-1][6:])
    addresses = sorted(
        cluster.inspect(one)["NetworkSettings"]["Networks"]["caddy"]["IPAddress"]
        for one in cluster.containers("example_web")
    )
    network = cluster.api("GET", "/networks/caddy")["Id"]
    assert found == {"virtual": [network], "named": addresses, "own": addresses}
