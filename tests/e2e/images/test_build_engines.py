"""Engines that cannot reach the client build too: in another namespace, and on a node."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.e2e.images.base_image import BASE, import_base
from tools.lab.cluster import HOSTS, MANAGER, ROOT, Cluster
from tools.lab.host import NETNS
from tools.lab.programs import tool
from tools.support.ssh_server import ssh_server

BIN = ROOT / ".venv/bin"
BASE_BYTES = 500_000
COMPOSE = """
services:
  web:
    build: {context: ., args: [WORD]}
    stop_grace_period: 1s
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}
"""
DOCKERFILE = f"FROM {BASE}\nARG WORD\nENV WORD=$WORD\nCOPY . /srv\n"
_UNITS = {"B": 1, "kB": 1000, "MB": 1000_000}


class Laptop:
    """A project, and a client that has only the programs and the network that a test gives it."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._cluster = cluster
        self.project = directory / "shop"
        self.project.mkdir()
        (self.project / "compose.yaml").write_text(COMPOSE)
        (self.project / "Dockerfile").write_text(DOCKERFILE)
        (self.project / ".env").write_text("WORD=of-dot-env\n")
        (self.project / ".dockerignore").write_text(".env\n")
        self._programs = directory / "programs"
        self._programs.mkdir()
        (directory / ".docker").mkdir()
        self.variables = {
            "HOME": str(directory),
            "PATH": str(self._programs),
            "DOCKER_HOST": f"unix://{cluster.lab.host(MANAGER).stackd_socket}",
        }
        only_loopback = f'{shutil.which("ip")} link set lo up && exec "$@"'
        self.prefix = [shutil.which("unshare"), "--net", "/bin/sh", "-c", only_loopback, "sh"]

    def install_docker(self) -> None:
        (self._programs / "docker").symlink_to(shutil.which("docker"))

    def install_buildx(self) -> None:
        plugins = Path(self.variables["HOME"], ".docker/cli-plugins")
        plugins.symlink_to(tool("buildx") / "cli-plugins")

    def install_ssh(self, server_directory: Path) -> None:
        """Get the login of a server, and the network of h2, from which the other hosts are seen."""
        (self._programs / "ssh").symlink_to(server_directory / "bin/ssh")
        self.prefix = network_of(self._cluster, 2)

    def stack(self, *words: str, code: int = 0) -> str:
        done = subprocess.run(
            [*self.prefix, BIN / "stack", *words],
            cwd=self.project,
            env=self.variables,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    def deploy(self, page: str, *options: str) -> float:
        """Deploy a page, and check that every node serves it; returns the bytes that were sent."""
        (self.project / "page").write_text(page)
        said = self.stack("deploy", "--build", "--stable", "0", *options)
        containers = self._cluster.wait_running("shop_web", len(HOSTS))
        assert {one.host for one in containers} == set(HOSTS)
        for container in containers:
            show = ("sh", "-c", "cat /srv/page; ls -a /srv")
            shown = self._cluster.enter(container, *show).stdout
            assert shown.startswith(page)
            assert "WORD=of-dot-env" in self._cluster.inspect(container)["Config"]["Env"]
            assert ".env" not in shown
        size, unit = re.findall(r"pushed, ([0-9.]+) (\w+) sent", said)[0]
        return float(size) * _UNITS[unit]


@pytest.fixture
def laptop(cluster: Cluster, tmp_path: Path) -> Laptop:
    return Laptop(cluster, tmp_path)


def network_of(cluster: Cluster, host: int) -> list[str]:
    return [shutil.which("nsenter"), f"--net={NETNS / cluster.lab.host(host).label}", "--"]


def time_of(cluster: Cluster, host: int) -> str:
    return cluster.lab.engine(host, "GET", "/info")["SystemTime"]


def exports_since(cluster: Cluster, host: int, since: str) -> str:
    """Return the events with which a host's engine has recorded exports of images."""
    period = (f"--since={since}", f"--until={time_of(cluster, host)}")
    return cluster.lab.enter(host, "docker", "events", *period, "--filter=event=save").stdout


@pytest.mark.variant(of="test_layers_are_compressed_and_only_missing_ones_are_sent")
def test_an_engine_in_another_namespace_sends_only_missing_layers(
    cluster: Cluster, laptop: Laptop, tmp_path: Path
) -> None:
    builder = 3
    import_base(cluster, builder, tmp_path)
    laptop.install_docker()
    laptop.variables["STACK_BUILD_HOST"] = f"unix://{cluster.lab.host(builder).engine_socket}"
    began = time_of(cluster, builder)
    assert laptop.deploy("one") > BASE_BYTES
    assert exports_since(cluster, builder, began)
    assert laptop.deploy("two") < BASE_BYTES / 10
    assert "no changes" in laptop.stack("diff", "--build")
    names = quote(json.dumps({"reference": ["127.0.0.1:2373/*"]}))
    assert cluster.lab.engine(builder, "GET", f"/images/json?filters={names}") == []


@pytest.mark.variant(of="test_a_project_with_builds_runs_on_all_nodes")
def test_a_laptop_without_docker_builds_on_a_node(
    cluster: Cluster, laptop: Laptop, tmp_path: Path
) -> None:
    import_base(cluster, MANAGER, tmp_path)
    laptop.variables["STACK_BUILD_HOST"] = f"unix://{tmp_path}/no-engine.sock"
    assert "--build-on NODE" in laptop.stack("deploy", "--build", code=1)
    laptop.deploy("on the manager", "--build-on", "h1")

    assert "h1, h2, h3" in laptop.stack("build", "--build-on", "h-9", code=2)
    (laptop.project / "Dockerfile").write_text(f"FROM {BASE}\nCOPY missing /\n")
    assert "services.web.build: " in laptop.stack("build", "--build-on", "h1", code=1)
    (laptop.project / "Dockerfile").write_text(DOCKERFILE)

    host = cluster.lab.host(3)
    import_base(cluster, 3, tmp_path)
    login = {"PATH": f"{BIN}:/usr/bin", "DOCKER_HOST": f"unix://{host.stackd_socket}"}
    with ssh_server(tmp_path / "ssh", login, host.address, network_of(cluster, 3)) as url:
        laptop.install_ssh(tmp_path / "ssh")
        refused = laptop.stack("build", "--build-on", "h3", code=2)
        advice = refused.split("`")[1].replace("USER@HOST", url.removeprefix("ssh://"))
        laptop.stack(*advice.split()[1:])
        try:
            laptop.variables["STACK_BUILD_NODE"] = "h3"
            assert laptop.deploy("on a worker") > BASE_BYTES
            laptop.install_docker()
            laptop.install_buildx()
            assert laptop.deploy("with BuildKit") < BASE_BYTES / 10
        finally:
            cluster.stack("node", "update", "--label-rm", "com.stackyard.ssh", "h3")


def test_a_deploy_token_cannot_build_on_a_node(cluster: Cluster, laptop: Laptop) -> None:
    made = cluster.stack("token", "create", "builder", "--stack", "shop").stdout
    laptop.variables["STACK_TOKEN"] = next(one for one in made.split() if one.startswith("stk_"))
    refused = laptop.stack("deploy", "--build", "--build-on", "h1", code=2)
    cluster.stack("token", "rm", "builder")
    assert "deploy tokens" in refused
