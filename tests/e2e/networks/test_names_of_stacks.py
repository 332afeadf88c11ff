"""No stack answers for the names of another, also where one engine runs the containers of both."""

from functools import partial
from typing import Any

import pytest

from tests.e2e.networks.name_lookups import eventually
from tools.lab.cluster import Cluster, Container
from tools.support.small_image import SMALL, import_small

SECOND_ENGINE = pytest.mark.variant(of="test_no_name_resolves_through_ingress[1]")

IN_INGRESS = ["8091:80", "[::]:8092:80"]
"""A container with these ports has an interface in ``ingress``, as its network lacks IPv6."""

ASK = """
for name; do
    busybox timeout 3 busybox wget -qO- "http://$name/who" 2>/tmp/error && continue
    busybox grep -q 'bad address' /tmp/error && echo unknown || echo unreachable
done
"""


def server(host: int, who: str, **keys: Any) -> dict[str, Any]:
    serve = f"busybox mkdir -p /tmp; echo {who} >/tmp/who; exec busybox httpd -f -p 80 -h /tmp"
    return {
        "image": SMALL,
        "command": ["sh", "-c", serve],
        "stop_signal": "SIGKILL",
        "deploy": {"placement": {"constraints": [f"node.hostname==h{host}"]}},
        **keys,
    }


def deploy(cluster: Cluster, *arguments: str, **file: Any) -> None:
    path = cluster.compose_file(file)
    cluster.stack("deploy", "--stable", "0", "--resolve-image", "never", "-c", path, *arguments)


def who_answers(cluster: Cluster, client: Container, *names: str) -> list[str]:
    return cluster.enter(client, "sh", "-c", ASK, "sh", *names).stdout.split()


def ingress_parts(cluster: Cluster, host: int) -> list[str]:
    networks = cluster.lab.engine(host, "GET", "/networks")
    return [network["Name"] for network in networks if network["Name"].startswith("ingress.")]


@pytest.mark.parametrize("host", [1, pytest.param(2, marks=SECOND_ENGINE)])
def test_no_name_resolves_through_ingress(cluster: Cluster, host: int) -> None:
    import_small(cluster.lab, host)

    def services(stack: str) -> dict[str, Any]:
        return {
            "web": server(host, stack, ports=["8090:80", "[::]:8093:80"]),
            "mq": server(host, f"{stack}-mq", hostname="rabbit"),
        }

    cluster.deploy("live", {**services("live"), "db": server(host, "live-db")})
    cluster.deploy("other", {"app": server(host, "other", hostname="db", ports=IN_INGRESS)})
    cluster.deploy("pr", services("pr"), "--preview")
    try:
        [live] = cluster.wait_running("live_web", 1)
        [preview] = cluster.wait_running("pr_web", 1)
        [other] = cluster.wait_running("other_app", 1)
        answers = who_answers(cluster, live, "rabbit", "db", other.id[:12])
        assert answers == ["live-mq", "live-db", "unknown"]
        assert who_answers(cluster, preview, "rabbit", "db") == ["pr-mq", "unknown"]
        assert cluster.http(3, 8090, "/who").strip() == "live"
        members = cluster.api("GET", "/networks/ingress", host=host)["Containers"]
        assert {live.id, preview.id} <= members.keys()
    finally:
        cluster.stack("rm", "--preview", "pr")
    assert ingress_parts(cluster, host)
    cluster.remove_services()
    eventually("the tasks' networks", [], partial(ingress_parts, cluster, host))


@pytest.mark.variant(of="test_no_name_resolves_through_ingress[1]")
def test_a_host_name_that_a_preview_inherits_with_its_data_stays_apart(cluster: Cluster) -> None:
    import_small(cluster.lab, 2)

    def file(stack: str) -> dict[str, Any]:
        services = {
            "web": server(2, stack, ports=["8090:80"]),
            "db": server(2, f"{stack}-db", volumes=["data:/tmp"]),
        }
        return {"services": services, "volumes": {"data": {"x-stack": {"backups": 1}}}}

    deploy(cluster, "live", **file("live"))
    cluster.stack("backup", "run", "live_data")
    deploy(cluster, "pr", "--preview", "--data-from", "live", **file("pr"))
    try:
        databases = [*cluster.containers("live_db"), *cluster.containers("pr_db")]
        [name] = {cluster.inspect(one)["Config"]["Hostname"] for one in databases}
        for stack in ("live", "pr"):
            [web] = cluster.wait_running(f"{stack}_web", 1)
            assert who_answers(cluster, web, name) == [f"{stack}-db"]
    finally:
        cluster.stack("rm", "--preview", "pr")


def test_the_network_of_a_task_that_was_removed_meanwhile_is_swept(cluster: Cluster) -> None:
    import_small(cluster.lab, 2)
    cluster.deploy("live", {"web": server(2, "live", ports=IN_INGRESS)})
    [used] = ingress_parts(cluster, 2)
    request = cluster.lab.engine(2, "GET", f"/networks/{used}")
    left = {
        "Name": "ingress.gone",
        "Driver": request["Driver"],
        "IPAM": {"Driver": "null"},
        "Options": request["Options"],
        "Labels": {**request["Labels"], "com.docker.swarm.task.id": "gone"},
    }
    with cluster.long_heartbeats(), cluster.unchanged("live_web"):
        cluster.lab.kill_stackd(2)
        cluster.lab.engine(2, "POST", "/networks/create", left)
        cluster.lab.start_stackd(2)
        eventually("the sweep", [used], partial(ingress_parts, cluster, 2))
    assert cluster.http(3, 8091, "/who").strip() == "live"


@pytest.mark.parametrize("host", [1, 2])  # they have different engines
@pytest.mark.variant(of="test_names_of_containers_prefer_the_own_stack")
def test_names_prefer_the_own_stack_in_shared_networks(cluster: Cluster, host: int) -> None:
    import_small(cluster.lab, host, 3)
    cluster.api("POST", "/networks/create", {"Name": "common", "Driver": "overlay"})
    external = {"external": True}
    site = {
        "front": server(host, "site-front", networks=["default", "common"]),
        "db": server(3, "site-db"),
        "mq": server(3, "site-mq", hostname="rabbit", depends_on=["front"]),
    }
    deploy(cluster, "site", services=site, networks={"common": external})
    both = ["common", "site_default"]
    staging = {
        "data": server(host, "staging", hostname="db", container_name="site-db-1", networks=both),
        "queue": server(host, "staging", hostname="rabbit", networks=["common"]),
    }
    deploy(cluster, "staging", services=staging, networks=dict.fromkeys(both, external))

    [front] = cluster.wait_running("site_front", 1)
    eventually("the other stack", ["staging"], partial(who_answers, cluster, front, "queue"))
    answers = who_answers(cluster, front, "db", "site-db-1", "rabbit")
    assert answers == ["site-db", "site-db", "site-mq"]

    cluster.stack("service", "scale", "site_mq=0")
    eventually("no stand-in", ["unknown"], partial(who_answers, cluster, front, "rabbit"))
