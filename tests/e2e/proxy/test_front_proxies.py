"""The real Traefik on the socket of one engine, with sites of another stack behind it."""

import json
import shlex
from functools import partial
from typing import Any

import pytest

from tools.lab.cluster import HOSTS, Cluster, wait_for
from tools.lab.programs import tool
from tools.workloads.held_pause import BALLAST, held_pause

SITES = ("blog", "static", "ported")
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


@pytest.mark.variant(of="test_a_front_waits_for_the_node_to_which_a_member_is_tied")
def test_sites_stay_with_traefik_or_the_cluster_says_how_they_return(cluster: Cluster) -> None:
    start_traefik(cluster)
    sites = {
        "blog": site("blog", expose=[8000], volumes=["data:/data"])
        | {"x-stack": {"http": "b.test:8000"}},
        "static": site("static", expose=[8000]),
        "ported": site("ported", ports=["8001:8000"]),
    }
    deploy(cluster, "web", sites, external=True)
    (home,) = {one.host for one in cluster.containers()}
    wait_for_sites(cluster, *SITES)
    known = json.dumps(cluster.http(1, 8080, "/api/http/services"))
    for name in SITES:
        (container,) = cluster.containers(f"web_{name}")
        address = cluster.inspect(container)["NetworkSettings"]["Networks"]["proxy"]["IPAddress"]
        assert f"http://{address}:8000" in known

    assert "blog-web@docker" in known, "its name under Compose"
    cluster.stack("service", "scale", "web_static=2")
    assert {one.host for one in cluster.wait_running("web_static", 2)} == {home}

    def follow_the_doctor(name: str) -> None:
        cluster.wait_running(f"web_{name}", 1)
        wait_for("Traefik's 404", partial(answers, cluster, name, "404"))
        (error,) = (one for one in cluster.problems(code=1) if one["Severity"] == "error")
        assert error["Text"].startswith(f"service web_{name}: its front proxy does not see it")
        cluster.stack(*shlex.split(error["Remedy"].partition(";")[0])[1:])
        wait_for_sites(cluster, name)

    moved = cluster.stack("volume", "move", "web_data", f"h{home % len(HOSTS) + 1}").stdout
    assert "its requests for web_blog will fail" in moved.splitlines()[0]
    follow_the_doctor("blog")

    said = cluster.stack("node", "drain", "--wait", f"h{home}").stderr
    assert "fail until the node is active again. web_ported will not return" in said
    cluster.stack("node", "update", "--availability", "active", f"h{home}")
    wait_for_sites(cluster, "blog", "static")
    follow_the_doctor("ported")

    cluster.stack("node", "drain", "--wait", "--move-volumes", f"h{home}")
    wait_for_sites(cluster, *SITES)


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


@pytest.mark.variant(of="test_a_proxy_without_data_follows_a_restored_volume")
def test_traefik_and_its_sites_follow_a_failover(cluster: Cluster) -> None:
    for name in ("h1", "h2"):
        cluster.stack("node", "update", "--availability", "pause", name)
    start_traefik(cluster)
    for name in ("h1", "h2"):
        cluster.stack("node", "update", "--availability", "active", name)
    sites = {
        "blog": site("blog", expose=[8000], volumes=["saved:/data"]),
        "static": site("static", expose=[8000]),
    }
    deploy(cluster, "web", sites, external=True)
    cluster.stack("exec", "web_blog", "sh", "-c", "echo post > /data/post")
    cluster.stack("backup", "run", "web_saved")
    cluster.lab.poweroff(3)
    try:
        cluster.wait_for_node(3, "down")
        wait_for_sites(cluster, "blog", "static")
    finally:
        cluster.restore()  # fixtures of later modules need all hosts
