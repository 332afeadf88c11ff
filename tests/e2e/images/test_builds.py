"""The platforms of builds, with real builders."""

from pathlib import Path
from typing import Any

import pytest

from tests.unit.stack.engine_server import EngineServer, serving
from tools.lab.cluster import Cluster
from tools.lab.programs import tool
from tools.support.small_image import busybox_archive

LAPTOP = 2
UP = ("up", "-d", "--stable", "0", "--wait-timeout", "60", "app")


class Laptop:
    """A project on a host whose engine builds, with the plugin buildx."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._cluster = cluster
        self._directory = directory
        self.manager = f"unix://{cluster.lab.host(1).stackd_socket}"
        (directory / "docker").mkdir()
        (directory / "docker/cli-plugins").symlink_to(tool("buildx") / "cli-plugins")

    def run(self, *command: str, code: int = 0) -> str:
        variables = (f"DOCKER_CONFIG={self._directory}/docker", "COMPOSE_PROJECT_NAME=layers")
        words = ("env", "-C", str(self._directory), *variables, *command)
        done = self._cluster.lab.enter(LAPTOP, *words, check=False)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    def stack(self, *words: str, code: int = 0) -> str:
        return self.run("stack", "-H", self.manager, *words, code=code)

    def image(self, name: str) -> Any:
        return self._cluster.lab.engine(LAPTOP, "GET", f"/images/{name}/json")

    def read(self, image: str, *paths: str) -> str:
        return self.run("docker", "run", "--rm", "--network=none", image, "cat", *paths)


@pytest.fixture
def laptop(cluster: Cluster, tmp_path: Path) -> Laptop:
    return Laptop(cluster, tmp_path)


FOREIGN = """
services:
  app:
    build: {dockerfile_inline: "FROM foreign/base\\nCOPY compose.yaml /app\\n${LAST:-}"}
    image: foreign/app
    depends_on: [base]
  base: {image: foreign/base, build: {dockerfile_inline: "FROM scratch\\nCOPY compose.yaml /base"}}
"""


@pytest.mark.variant(of="test_an_image_is_built_for_the_nodes_that_may_run_it")
def test_images_are_built_for_nodes_of_another_architecture(laptop: Laptop, tmp_path: Path) -> None:
    """All engines of the lab have one architecture, so only the list of nodes is made up."""
    if "linux/s390x" in laptop.run("docker", "buildx", "inspect"):
        pytest.skip("this machine has emulators")
    (tmp_path / "compose.yaml").write_text(FOREIGN)
    manager = EngineServer()
    manager.nodes[0]["Description"]["Platform"] = {"Architecture": "s390x", "OS": "linux"}
    with serving(manager, tmp_path) as laptop.manager:
        (tmp_path / ".env").write_text("LAST=RUN true")
        refused = laptop.stack("build", "--no-push", code=1)
        (tmp_path / ".env").unlink()
        laptop.stack("build", "--no-push", "app")
    assert "linux/s390x" in refused
    assert "building" not in refused
    assert laptop.image("foreign/app")["Architecture"] == "s390x"
    assert laptop.image("foreign/base")["Architecture"] == "s390x"


SEVERAL = """
services:
  app:
    build:
      dockerfile_inline: "FROM scratch\\nADD small.tar /"
      platforms: [linux/s390x, "linux/${ARCHITECTURE}"]
    command: [sleep, "9999"]
    stop_grace_period: 1s
"""


def test_an_image_for_several_platforms_runs_whatever_the_engine_can_keep(
    cluster: Cluster, laptop: Laptop, tmp_path: Path
) -> None:
    own = cluster.lab.engine(LAPTOP, "GET", "/version")["Arch"]
    (tmp_path / ".env").write_text(f"ARCHITECTURE={own}")
    (tmp_path / "compose.yaml").write_text(SEVERAL)
    (tmp_path / "small.tar").write_bytes(busybox_archive())
    laptop.stack(*UP, "--build")
    cluster.wait_running("layers_app", 1)
    placement = cluster.service("layers_app")["Spec"]["TaskTemplate"]["Placement"]
    keeps_several = "containerd" in str(cluster.lab.engine(LAPTOP, "GET", "/info")["DriverStatus"])
    architectures = {platform["Architecture"] for platform in placement["Platforms"]}
    assert architectures == ({own, "s390x"} if keeps_several else {own})
