"""The real Traefik on the socket of one engine, with sites of another stack behind it."""

from functools import partial
from typing import Any

import pytest

from tools.lab.cluster import Cluster, wait_for
from tools.lab.programs import tool
from tools.workloads.held_pause import BALLAST, held_pause

VOLUMES = {"data": {}, "orders": {}, "saved": {"x-stack": {"backups": 1, "failover_after": "1m"}}}


def site(name: str, **more: Any) -> dict[str, Any]:
    return {
        "image": "stackyard/test:1",
        "entrypoint": ["python3", "-m", "http.server", "8000"],
        "stop_signal": "SIGKILL",
        "labels": {f"traefik.http.routers.{name}.rule": f"Host(`{name}.test`)"},
        **more,
    }


def deploy(cluster: Cluster, name: str, services: dict[str, Any], **network: bool) -> None:
    networks = {"default": {"name": "proxy", **network}}
    file = cluster.compose_file({"services": services, "networks": networks, "volumes": VOLUMES})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", name)


def start_traefik(cluster: Cluster) -> None:
    socket = cluster.lab.host(1).directory.parent / "{{.Node.Hostname}}" / "docker.sock"
    engine = {"type": "bind", "source": str(socket), "target": "/var/run/docker.sock"}
    traefik = {
        "image": "stackyard/test:1",
        "entrypoint": ["/tools/bin/traefik", "--providers.docker", "--api.insecure"],
        "command": ["--entrypoints.web.address=:80", "--global.checknewversion=false"],
        "stop_signal": "SIGKILL",
        "ports": ["80:80", "8080:8080"],
        "volumes": [f"{tool('traefik')}:/tools:ro", engine],
        "labels": {
            "traefik.http.routers.ready.rule": "Host(`traefik.test`)",
            "traefik.http.routers.ready.service": "noop@internal",
        },
    }
    deploy(cluster, "edge", {"traefik": traefik})
    # Traefik lists the containers before it follows their events, and misses a start in between.
    wait_for("Traefik's own route", partial(answers, cluster, "traefik", "418"))


def answers(cluster: Cluster, name: str, status: str = "200") -> bool:
    curl = ("curl", "-s", "-m", "3", "-o", "/dev/null", "-w", "%{http_code}")
    request = ("-H", f"Host: {name}.test", f"http://{cluster.address(1)}/")
    return cluster.lab.enter(2, *curl, *request, check=False).stdout == status


def wait_for_sites(cluster: Cluster, *names: str) -> None:
    for name in names:
        wait_for(f"{name} through Traefik", partial(answers, cluster, name))


@pytest.mark.variant(
    of="test_volumes_of_services_are_saved_in_one_pause_and_leave_a_drained_node_together"
)
def test_traefik_keeps_a_site_if_it_looks_during_a_pause(cluster: Cluster) -> None:
    start_traefik(cluster)
    sites = {"blog": site("blog", expose=[8000], volumes=["data:/data"])}
    deploy(cluster, "web", sites, external=True)
    wait_for_sites(cluster, "blog")
    (blog,) = cluster.containers("web_blog")
    cluster.enter(blog, "sh", "-c", f"{BALLAST} >/data/ballast")
    with held_pause(cluster, "web_data") as pause:
        deploy(cluster, "other", {"new": site("new", expose=[8000])}, external=True)
        wait_for_sites(cluster, "new")
        assert not pause.finish()
    assert answers(cluster, "blog")
