"""Services of a stack reach each other by name on all hosts."""

import json
from collections import Counter
from functools import partial
from typing import Any

import pytest

from tests.e2e.networks.name_lookups import ASK, addresses, eventually, python, resolve
from tests.support.network_leftovers import leftovers
from tools.lab.cluster import HOSTS, Cluster, idle, wait_for
from tools.workloads.probe_service import health

LISTENS = "grep -q :1F90 /proc/net/tcp /proc/net/tcp6"  # on port 8080

RESOLV_CONF = "/etc/resolv.conf"


def shop(replicas: int = 3) -> dict[str, Any]:
    return {
        "web": {
            "image": "stackyard/hello:1",
            "healthcheck": health(LISTENS),
            "deploy": {"replicas": replicas, "update_config": {"order": "start-first"}},
        },
        "client": idle(mode="global"),
    }


def test_names_resolve_to_tasks_on_all_hosts_in_rotation(cluster: Cluster) -> None:
    services = shop()
    services["client"]["dns_search"] = ["far.example"]
    cluster.deploy("shop", services)
    web = {c.id[:12] for c in cluster.wait_running("shop_web", 3)}
    for client in cluster.wait_running("shop_client", len(HOSTS)):
        settings = cluster.enter(client, "cat", RESOLV_CONF)
        assert "search far.example" in settings.stdout.splitlines()
        eventually(
            "all tasks",
            addresses(cluster, "shop_web"),
            partial(resolve, cluster, client, "tasks.web"),
        )
        [vip] = cluster.service("shop_web")["Endpoint"]["VirtualIPs"]
        assert resolve(cluster, client, "web", "shop_web") == [vip["Addr"].partition("/")[0]] * 2
        assert "unknown" not in resolve(
            cluster, client, *web
        )  # host names, as programs report them
        answers = Counter(python(cluster, client, ASK, "http://web:8080/", "30").split())
        assert answers == dict.fromkeys(web, 10)

    # The network is listed once, with its tasks and nodes.
    listed = [n for n in cluster.api("GET", "/networks") if n["Name"] == "shop_default"]
    assert [n["Driver"] for n in listed] == ["overlay"]
    shown = json.loads(cluster.docker("network", "inspect", "--verbose", "shop_default").stdout)[0]
    tasks = shown["Services"]["shop_web"]["Tasks"]
    assert sorted(task["EndpointIP"] for task in tasks) == addresses(cluster, "shop_web")
    assert {peer["Name"] for peer in shown["Peers"]} == {"h1", "h2", "h3"}

    # Other stacks cannot resolve the names.
    cluster.deploy("far", {"other": idle()})
    [outsider] = cluster.wait_running("far_other", 1)
    assert resolve(cluster, outsider, "web", "shop_web") == ["unknown"] * 2

    # Names follow scaling and killed tasks.
    def names_are_right() -> bool:
        found = resolve(cluster, client, "tasks.web")
        return len(found) == 1 and found == addresses(cluster, "shop_web")

    cluster.stack("service", "scale", "shop_web=1")
    [old] = cluster.wait_running("shop_web", 1)
    wait_for("the one task by name", names_are_right)
    cluster.lab.engine(old.host, "POST", f"/containers/{old.id}/kill")
    [new] = cluster.wait_running("shop_web", 1, without=[old.id])
    wait_for("the new task by name", names_are_right)
    assert python(cluster, client, ASK, "http://web:8080/", "2").split() == [new.id[:12]] * 2


@pytest.mark.variant(of="test_names_resolve_to_tasks_on_all_hosts_in_rotation")
def test_a_task_has_the_fixed_address_of_its_service(cluster: Cluster) -> None:
    named = {"networks": {"default": {"ipv4_address": "10.44.7.3"}}}
    file = {
        "services": {"web": {**idle(), **named}, "other": idle(replicas=2)},
        "networks": {"default": {"ipam": {"config": [{"subnet": "10.44.7.0/24"}]}}},
    }
    deploy = ("deploy", "--stable", "0", "--resolve-image", "never", "shop", "-c")
    cluster.stack(*deploy, cluster.compose_file(file))
    others = cluster.wait_running("shop_other", 2)
    old: list[str] = []
    for is_updated in (False, True):
        if is_updated:
            cluster.docker("service", "update", "--detach", "--force", "shop_web")
        [web] = cluster.wait_running("shop_web", 1, without=old)
        assert addresses(cluster, "shop_web") == ["10.44.7.3"]
        eventually("its name", ["10.44.7.3"], partial(resolve, cluster, others[0], "tasks.web"))
        shown = cluster.inspect(web)["NetworkSettings"]["Networks"]["shop_default"]
        assert shown["IPAddress"] == "10.44.7.3"
        old.append(web.id)
    file["services"]["web"]["networks"]["default"]["ipv4_address"] = "10.9.9.9"
    said = cluster.stack(*deploy, cluster.compose_file(file), code=2).stderr
    assert "ipv4_address: 10.9.9.9" in said


@pytest.mark.variant(of="test_nothing_is_left_of_removed_networks")
def test_nothing_is_left_of_a_removed_stack_after_its_engine_was_killed(
    cluster: Cluster,
) -> None:
    cluster.deploy("shop", {"web": idle(replicas=3)})
    assert 2 in {c.host for c in cluster.wait_running("shop_web", 3)}
    cluster.lab.kill_engine(2)
    cluster.lab.kill_netd(2)
    cluster.lab.start_netd(2)
    cluster.lab.start_engine(2)
    cluster.wait_running("shop_web", 3)
    cluster.stack("rm", "shop")
    wait_for("nothing left of the networks", lambda: not leftovers(cluster), limit_s=30)
    held = cluster.api("GET", "/tasks")
    assert not held, held  # no task holds an address any more
