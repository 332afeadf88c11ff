"""No stack answers for the names of another, also where one engine runs the containers of both."""

from functools import partial
from typing import Any

from tests.e2e.networks.name_lookups import eventually
from tools.lab.cluster import Cluster, Container
from tools.support.small_image import SMALL, import_small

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


def who_answers(cluster: Cluster, client: Container, *names: str) -> list[str]:
    return cluster.enter(client, "sh", "-c", ASK, "sh", *names).stdout.split()


def ingress_parts(cluster: Cluster, host: int) -> list[str]:
    networks = cluster.lab.engine(host, "GET", "/networks")
    return [network["Name"] for network in networks if network["Name"].startswith("ingress.")]


def test_no_name_resolves_through_ingress(cluster: Cluster) -> None:
    host = 1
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
