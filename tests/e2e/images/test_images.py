"""Images that are built on one machine and run on all, without a registry."""

import re
from pathlib import Path
from subprocess import CompletedProcess

from tests.e2e.images.base_image import BASE, import_base
from tools.lab.cluster import HOSTS, Cluster
from tools.support.small_image import import_small

LAPTOP = 2  # a host with an engine; the client there only reaches the manager's API

COMPOSE = """
services:
  web:
    build: ./web
    stop_grace_period: 1s
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}
  worker:
    build: {context: ./worker, args: {NAME: ann}}
    stop_grace_period: 1s
  ready:
    image: stackyard/small:1  # every node has it
    stop_grace_period: 1s
  db:
    image: only-here  # no registry has it, nor another node
    stop_grace_period: 1s
    deploy: {placement: {constraints: [node.hostname != h2]}}
"""


def test_a_project_with_builds_runs_on_all_nodes(cluster: Cluster, tmp_path: Path) -> None:
    for name, lines in (
        ("web", [f"FROM {BASE}", "COPY page /srv/page"]),
        ("worker", [f"FROM {BASE}", "ARG NAME", "ENV NAME=$NAME"]),
    ):
        (tmp_path / name).mkdir()
        (tmp_path / name / "Dockerfile").write_text("\n".join([*lines, ""]))
    page = tmp_path / "web" / "page"
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    socket = cluster.lab.host(1).stackd_socket

    def stack(*words: str, code: int = 0) -> CompletedProcess[str]:
        command = ("stack", "-H", f"unix://{socket}", *words, "-c", str(tmp_path / "compose.yaml"))
        done = cluster.lab.enter(LAPTOP, *command, "shop", check=False)
        assert done.returncode == code, done.stderr
        return done

    def deploy(text: str) -> dict[str, float]:
        """Deploy what a plan has shown; returns the kilobytes that were sent of each image."""
        page.write_text(text)
        plan = str(tmp_path / "plan.json")
        stack("diff", "--build", "-o", plan, code=10)
        said = stack("deploy", "--build", "--plan", plan, "--stable", "0").stderr
        sent = re.findall(r"^shop-(\w+): pushed, ([0-9.]+) (B|kB|MB) sent$", said, re.MULTILINE)
        return {
            name: float(size) * {"B": 0.001, "kB": 1, "MB": 1000}[unit] for name, size, unit in sent
        }

    import_small(cluster.lab, *HOSTS)
    import_base(cluster, LAPTOP, tmp_path)
    cluster.lab.enter(LAPTOP, "docker", "tag", BASE, "only-here")
    first = deploy("one")
    cluster.wait_running("shop_db", 1)
    assert first["web"] > 500  # the base as well: the plan has sent nothing
    assert first["worker"] < 100  # whose base is there now
    web = cluster.wait_running("shop_web", 3)
    assert {container.host for container in web} == set(HOSTS)
    (worker,) = cluster.wait_running("shop_worker", 1)
    assert "NAME=ann" in cluster.inspect(worker)["Config"]["Env"]
    cluster.wait_running("shop_ready", 1)
    (row,) = (one for one in cluster.rows("services", "shop") if one["Name"] == "shop_web")
    assert row["Image"] == "shop-web:latest"

    others = cluster.container_ids("shop_worker") | cluster.container_ids("shop_ready")
    second = deploy("two")
    assert cluster.container_ids("shop_worker") | cluster.container_ids("shop_ready") == others
    assert second["web"] < 100
    assert second["worker"] == 0
    for container in cluster.wait_running("shop_web", 3, without=[one.id for one in web]):
        assert cluster.enter(container, "cat", "/srv/page").stdout == "two"
