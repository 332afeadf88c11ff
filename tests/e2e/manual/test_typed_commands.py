"""The commands of README.md, the guide to deploying and the operations pages, typed in order."""

import json
import os
import shlex
import subprocess
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

import pytest

from tests.e2e.manual.manual_commands import (
    AUTHORITY,
    COPY,
    FIRST_STACK,
    LOCK,
    LOOKS,
    MAINTENANCE,
    NO_MAJORITY,
    NO_NETWORKS,
    OVER_TCP,
    RESTORE,
    ROLES,
    SHUT_OUT,
    STEP_DEPLOY,
    STEP_EVERYDAY,
    THREE_NODES,
    UNLOCK,
    VISIT,
    WORKER_LEAVES,
)
from tests.support.typed_commands import DEPLOY_GUIDE, Typed, blocks, replaced
from tools.lab.cluster import HOSTS, MANAGER, Cluster, idle, wait_for
from tools.lab.host import ROOT, Host, environment, in_parallel
from tools.support.certificates import TestAuthority
from tools.support.small_image import SMALL, import_small

IMAGES = {"postgres:15": "stackyard/test:1", "pg_isready -h 127.0.0.1 -U shop": "exit 0"}
"""What stands for an image of the internet, and for its health check."""

PROGRAMS = {"python3": "echo migrated", "wget": 'exec busybox wget "$@"'}
"""What stands for the programs of the guide's image, as one with Python takes long to push."""

DOCKERFILE = f"""
FROM {SMALL}
COPY {" ".join(PROGRAMS)} /bin/
COPY index.html /srv/
CMD trap 'exit 0' TERM; busybox httpd -f -p 8000 -h /srv & wait
"""


class Desk:
    """A directory with a document's file, and a shell on each host, where `stackd` has its usual places."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.instead = {f"ADDRESS_OF_H{host}": cluster.address(host) for host in HOSTS}
        self.instead["ADDRESS"] = cluster.address(MANAGER)
        self.env: dict[str, str] = {}
        for host in HOSTS:
            self.furnish(host)

    def furnish(self, host: int) -> None:
        """Make the sockets of a host known by their usual paths there."""
        found = self.cluster.lab.host(host)
        places = {"stackd": found.stackd_socket, "netd": found.netd_socket}
        links = (f"ln -sfn {path} /run/stackyard/{name}.sock" for name, path in places.items())
        self.cluster.lab.enter(host, "sh", "-ec", "\n".join(["mkdir -p /run/stackyard", *links]))

    def write(self, document: str) -> None:
        """Write the document's compose file, with images that the lab has."""
        [content] = blocks(document, "yaml")
        (self.directory / "docker-compose.yml").write_text(replaced(content, IMAGES))

    def type(self, *typed: Typed, **instead: str) -> str:
        """Type commands one after the other, in one shell; gives what they print.

        Args:
            typed: all on one host; each must end well.
            instead: what stands for which word of them.
        """
        [host] = {one.host for one in typed}
        words = {**self.instead, **instead}
        script = "\n".join(["set -eu", *(replaced(one.command, words) for one in typed)])
        done = subprocess.run(
            self.cluster.lab.argv_in(
                host, "sh", "-c", 'cd "$1" && exec sh -c "$2"', "sh", str(self.directory), script
            ),
            env={**self._environment(), **self.env},
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=200, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"h{host}: {script}\n{done.stdout}\n{done.stderr}"
        return done.stdout + done.stderr

    def type_each(self, *typed: Typed, **instead: str) -> str:
        """Type commands, each in a shell of its host."""
        return "".join(self.type(one, **instead) for one in typed)

    def serve(self, typed: Typed) -> None:
        """Start a host's stackd with the options that a document gives to its service."""
        authority = TestAuthority()
        address = self.cluster.address(typed.host)
        server = authority.fill(self.directory / "server", address=address)
        authority.fill(self.directory / "client")
        made = {
            "server-cert.pem": str(server / "cert.pem"),
            "server-key.pem": str(server / "key.pem"),
            " ca.pem": f" {server / 'ca.pem'}",
        }
        words = shlex.split(replaced(typed.command, {**self.instead, **made}))
        assert words[:2] == ["stackd", "install"]  # a host of the lab has no services
        options = words[2:]
        self.cluster.lab.kill_stackd(typed.host)
        self.cluster.lab.start_stackd(typed.host, *options)
        self.wait_for_nodes()

    def wait_for_nodes(self) -> None:
        """Wait until all nodes that the manager has are ready."""
        wait_for("ready nodes", lambda: all(
            node["Status"]["State"] == "ready" for node in self.cluster.api("GET", "/nodes")
        ))  # fmt: skip

    def _environment(self) -> Mapping[str, str]:
        path = f"{ROOT / '.venv/bin'}:{os.environ['PATH']}"
        return {**environment(), "PATH": path, "DOCKER_CONFIG": str(self.directory)}


@pytest.fixture
def desk(hosts: Cluster, tmp_path: Path) -> Desk:
    """Three hosts in no cluster."""
    leave_all(hosts)
    return Desk(hosts, tmp_path)


@pytest.fixture
def cluster_desk(cluster: Cluster, tmp_path: Path) -> Iterator[Desk]:
    """Three hosts in a cluster with one manager."""
    yield Desk(cluster, tmp_path)
    cluster.lab.kill_stackd(MANAGER)  # it has the options of a document


def is_settled(cluster: Cluster, host: int) -> bool:
    """Whether a host knows if it is in a cluster."""
    return bool(cluster.swarm_state(host)["LocalNodeState"] != "pending")


def leave_all(cluster: Cluster) -> None:
    """Switch all hosts on, and take them out of their cluster."""

    def leave(host: Host) -> None:
        cluster.lab.poweron(host.index)
        cluster.lab.link(host.index, "up")
        cluster.lab.start_stackd(host.index)
        wait_for(f"{host.name} to know its place", partial(is_settled, cluster, host.index))
        if cluster.swarm_state(host.index)["LocalNodeState"] != "inactive":
            cluster.stack("cluster", "leave", "--force", host=host.index)

    in_parallel(leave, [cluster.lab.host(host) for host in HOSTS])


def form(desk: Desk) -> str:
    """Type the commands that make a cluster of three nodes."""
    initialise, ask, *joins, look, diagnose = THREE_NODES
    desk.type(initialise)
    said = desk.type(ask)
    token = next(word for word in said.split() if word.startswith("SWMTKN-"))
    for one in joins:
        desk.type(one, **{"SWMTKN-1-...": token})
    desk.wait_for_nodes()
    return desk.type(look, diagnose)


def test_the_guide_deploys_its_project(cluster: Cluster, tmp_path: Path) -> None:
    desk = Desk(cluster, tmp_path)
    desk.write(DEPLOY_GUIDE)
    import_small(cluster.lab, MANAGER)
    (tmp_path / ".env").write_text("DB_PASSWORD=canary-of-the-guide\n")
    (tmp_path / "Dockerfile").write_text(DOCKERFILE)
    for name, command in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{command}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "index.html").write_text("first page")

    assert "first page" in desk.type(*STEP_DEPLOY, VISIT)
    assert "migrated" in cluster.stack("logs", "shop_migrate").stdout
    assert "shop_web" in desk.type(*STEP_EVERYDAY)
    desk.type(Typed(DEPLOY_GUIDE, MANAGER, "stack down --volumes --yes"))


def test_the_commands_for_remote_access_roles_recovery_and_removal_of_nodes_work(
    cluster_desk: Desk,
) -> None:
    desk = cluster_desk
    cluster = desk.cluster
    serve, ask = OVER_TCP
    desk.serve(serve)
    assert "h3" in desk.type(ask, **{"~/.docker": str(desk.directory / "client")})

    def is_manager(host: int) -> bool:
        shown = cluster.node(host).get("ManagerStatus") or {}
        return bool(shown.get("Reachability") == "reachable")

    promote, demote = ROLES
    names = {"worker-1": "h2", "manager-2": "h2"}
    desk.type(promote, **names)
    wait_for("h2 to be a manager", lambda: is_manager(2))
    desk.type(demote, **names)
    wait_for("h2 to be a worker", lambda: not cluster.node(2).get("ManagerStatus"))

    desk.type(promote, **names)
    wait_for("h2 to be a manager", lambda: is_manager(2))
    cluster.lab.kill_stackd(2)
    desk.type(*NO_MAJORITY)
    wait_for("the manager to lead", lambda: cluster.api("GET", "/swarm"))
    desk.type(*SHUT_OUT, NODE="h2")
    cluster.wait_for_node(3, "ready")
    desk.type(*MAINTENANCE, **{"worker-2": "h3"})
    leave, forget = WORKER_LEAVES
    desk.type(leave)
    cluster.wait_for_node(3, "down")
    desk.type(forget, **{"worker-2": "h3"})
    assert [n["Description"]["Hostname"] for n in cluster.api("GET", "/nodes")] == ["h1"]


def test_the_commands_for_autolock_work(desk: Desk) -> None:
    cluster = desk.cluster
    said = desk.type(*LOCK)
    desk.env["STACK_UNLOCK_KEY"] = next(w for w in said.split() if w.startswith("SWMKEY-"))
    cluster.lab.kill_stackd(MANAGER)
    cluster.lab.start_stackd(MANAGER)
    desk.type(*UNLOCK)


def test_the_commands_for_installing_inspecting_and_backups_work(desk: Desk) -> None:
    cluster = desk.cluster
    assert form(desk).count("Ready") >= len(HOSTS)
    # The published port makes a table of nftables that the last commands delete.
    web = {**idle(placement={"constraints": ["node.role==manager"]}), "ports": ["8080:8080"]}
    (desk.directory / "docker-compose.yml").write_text(json.dumps({"services": {"web": web}}))
    desk.type(*FIRST_STACK)
    [*looks, create, run] = LOOKS
    assert "shop_web" in desk.type(*looks)
    desk.type(create, run, IMAGE="stackyard/test:1 true")
    key = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 99 "
    cluster.lab.enter(
        1, "sh", "-c", f"cd {desk.directory} && {key} -subj /CN=root -keyout root.key -out root.pem"
    )
    desk.type(*AUTHORITY)
    desk.env["STACK_BACKUP_PASSPHRASE"] = "correct horse"
    desk.type(*COPY, **{"/backup": str(desk.directory)})
    [copy] = desk.directory.glob("cluster-*.backup")
    cluster.stack("cluster", "leave", "--force", host=3)
    address = cluster.address(3)
    desk.type(*RESTORE, **{"/backup/cluster-2026-11-25.backup": str(copy), "ADDRESS": address})
    running = partial(cluster.lab.engine, 3, "GET", "/containers/json")
    wait_for("the stack to run on the restored host", running)
    cluster.lab.kill_netd(3)
    desk.type(*NO_NETWORKS)
    cluster.lab.poweroff(3)  # a host that is switched on again has all that it needs
