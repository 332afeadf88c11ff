"""Services of a stack reach each other by name on all hosts."""

from __future__ import annotations

import json
import subprocess
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from tests.support.network_leftovers import leftovers
from tests.support.probe_service import health
from tools.lab.cluster import HOSTS, Cluster, Container, idle, wait_for

CONNECT = "python3 -c 'import socket; socket.create_connection((\"127.0.0.1\", 8080))'"

ASK = """
import sys, urllib.request
for _ in range(int(sys.argv[2])):
    print(urllib.request.urlopen(sys.argv[1], timeout=20).read().decode().split()[-1])
"""

RESOLVE = """
import socket, sys
try:
    print(*sorted(socket.gethostbyname_ex(sys.argv[1])[2]))
except socket.gaierror:
    print("unknown")
"""

RESOLV_CONF = "/etc/resolv.conf"

LOAD = """
import socket, sys, threading
good, bad = 0, []
ended = threading.Event()
threading.Thread(target=lambda: (sys.stdin.read(), ended.set())).start()
while not ended.wait(0.005):
    try:
        with socket.create_connection(("web", 8080), timeout=20) as s:
            s.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
            answer = b""
            while piece := s.recv(4096):
                answer += piece
        if b"Hello" not in answer:
            raise OSError(f"the response is {answer!r}")
        good += 1
    except OSError as error:
        bad.append(repr(error))
print(good, *bad, sep="\\n")
"""


def shop(replicas: int = 3, **web: Any) -> dict[str, Any]:
    return {
        "web": {
            "image": "stackyard/hello:1",
            "healthcheck": health(CONNECT),
            "deploy": {"replicas": replicas, "update_config": {"order": "start-first"}},
            **web,
        },
        "client": idle(mode="global"),
    }


def python(cluster: Cluster, container: Container, program: str, *arguments: str) -> str:
    """Run a program inside a container and return what it prints."""
    return cluster.enter(container, "python3", "-c", program, *arguments).stdout.strip()


def resolve(cluster: Cluster, container: Container, name: str) -> list[str]:
    return python(cluster, container, RESOLVE, name).split()


def addresses(cluster: Cluster, service: str) -> list[str]:
    """The addresses that the cluster gave a service's running tasks."""
    tasks = cluster.api("GET", f'/tasks?filters={{"service":["{service}"]}}')
    return sorted(
        attachment["Addresses"][0].partition("/")[0]
        for task in tasks
        if task["Status"]["State"] == "running" and task["DesiredState"] == "running"
        for attachment in task["NetworksAttachments"]
    )


def eventually(what: str, wanted: object, look: Callable[[], object]) -> None:
    """Wait until `look` returns what is wanted."""
    wait_for(f"{what}: {wanted}", lambda: look() == wanted)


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
        for name in ("web", "shop_web"):
            assert resolve(cluster, client, name) == [vip["Addr"].partition("/")[0]]
        for hostname in web:  # the name that a program reports to others
            assert resolve(cluster, client, hostname) != ["unknown"]
        answers = Counter(python(cluster, client, ASK, "http://web:8080/", "30").split())
        assert answers == dict.fromkeys(web, 10)


def test_stacks_cannot_resolve_each_others_names(cluster: Cluster) -> None:
    cluster.deploy("shop", shop(1))
    cluster.deploy("far", {"other": idle()})
    [outsider] = cluster.wait_running("far_other", 1)
    cluster.wait_running("shop_web", 1)
    assert resolve(cluster, outsider, "web") == ["unknown"]
    assert resolve(cluster, outsider, "shop_web") == ["unknown"]


def test_names_follow_scaling_and_killed_tasks(cluster: Cluster) -> None:
    cluster.deploy("shop", shop())
    client = cluster.wait_running("shop_client", len(HOSTS))[0]
    cluster.wait_running("shop_web", 3)
    cluster.stack("service", "scale", "shop_web=1")
    cluster.wait_running("shop_web", 1)

    def names_are_right() -> bool:
        found = resolve(cluster, client, "tasks.web")
        return len(found) == 1 and found == addresses(cluster, "shop_web")

    wait_for("the one task by name", names_are_right)
    [old] = cluster.containers("shop_web")
    cluster.lab.engine(old.host, "POST", f"/containers/{old.id}/kill")
    [new] = cluster.wait_running("shop_web", 1, without=[old.id])
    wait_for("the new task by name", names_are_right)
    assert python(cluster, client, ASK, "http://web:8080/", "2").split() == [new.id[:12]] * 2


def test_scaling_and_updates_lose_no_request(cluster: Cluster) -> None:
    cluster.deploy("shop", shop())
    client = cluster.wait_running("shop_client", len(HOSTS))[0]
    cluster.wait_running("shop_web", 3)
    command = cluster.argv_in(client, "python3", "-c", LOAD)
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as load:
        cluster.stack("service", "scale", "shop_web=1")
        cluster.wait_running("shop_web", 1)
        cluster.stack("service", "scale", "shop_web=3")
        old = [one.id for one in cluster.wait_running("shop_web", 3)]
        cluster.docker("service", "update", "--detach", "--force", "shop_web")
        cluster.wait_running("shop_web", 3, without=old)
        good, *bad = load.communicate("")[0].splitlines()
    assert int(good) > 0
    assert bad == []


def test_a_task_has_the_fixed_address_of_its_service(cluster: Cluster) -> None:
    named = {"networks": {"default": {"ipv4_address": "10.44.7.3"}}}
    file = {
        "services": {"web": {**idle(), **named}, "other": idle(replicas=2)},
        "networks": {"default": {"ipam": {"config": [{"subnet": "10.44.7.0/24"}]}}},
    }
    deploy = ("deploy", "--stable", "0", "--resolve-image", "never", "shop", "-c")
    cluster.stack(*deploy, cluster.compose_file(file))
    others = cluster.wait_running("shop_other", 2)
    for _ in range(2):
        [web] = cluster.wait_running("shop_web", 1)
        assert addresses(cluster, "shop_web") == ["10.44.7.3"]
        eventually("its name", ["10.44.7.3"], partial(resolve, cluster, others[0], "tasks.web"))
        shown = cluster.inspect(web)["NetworkSettings"]["Networks"]["shop_default"]
        assert shown["IPAddress"] == "10.44.7.3"
        cluster.docker("service", "update", "--detach", "--force", "shop_web")
        cluster.wait_running("shop_web", 1, without=[web.id])
    file["services"]["web"]["networks"]["default"]["ipv4_address"] = "10.9.9.9"
    said = cluster.stack(*deploy, cluster.compose_file(file), code=2).stderr
    assert "ipv4_address: 10.9.9.9 is not in 10.44.7.0/24" in said


def test_the_name_of_an_unhealthy_task_is_removed_while_it_still_runs(cluster: Cluster) -> None:
    stubborn = {
        "image": "stackyard/test:1",
        "command": ["sh", "-c", "trap '' TERM; while :; do sleep 1; done"],
        "healthcheck": {"test": "test ! -e /tmp/sick", "interval": "1s", "retries": 1},
        "stop_grace_period": "30s",
        "deploy": {"replicas": 2},
    }
    cluster.deploy("shop", {"web": stubborn, "client": idle()})
    sick, well = cluster.wait_running("shop_web", 2)
    [client] = cluster.wait_running("shop_client", 1)
    eventually(
        "both", addresses(cluster, "shop_web"), partial(resolve, cluster, client, "tasks.web")
    )
    where = {task["ID"]: task["NetworksAttachments"][0] for task in cluster.api("GET", "/tasks")}
    remaining = where[well.task]["Addresses"][0].partition("/")[0]
    cluster.enter(sick, "touch", "/tmp/sick")
    eventually("the healthy one", [remaining], partial(resolve, cluster, client, "tasks.web"))
    assert cluster.inspect(sick)["State"]["Running"]


def test_a_node_without_network_process_gets_no_task_in_a_network(cluster: Cluster) -> None:
    cluster.lab.kill_netd(2)
    named = {"Type": "Network", "Name": "stackyard"}

    def plugins() -> list[dict[str, str]]:
        found: list[dict[str, str]] = cluster.node(2)["Description"]["Engine"]["Plugins"]
        return found

    try:
        wait_for("the node to say so", lambda: named not in plugins())
        cluster.deploy("shop", {"web": idle(replicas=4)})
        assert {c.host for c in cluster.wait_running("shop_web", 4)} == {1, 3}
        only = {"placement": {"constraints": ["node.hostname==h2"]}}
        cluster.deploy("far", {"web": idle(**only)}, "--detach")
        wait_for(
            "the reason at the task",
            lambda: "stack-netd does not run on 1 node" in cluster.tasks("far_web")[0].error,
        )
    finally:
        cluster.lab.start_netd(2)
    assert {c.host for c in cluster.wait_running("far_web", 1)} == {2}


def test_nothing_is_left_on_any_host_after_a_stack_was_removed(cluster: Cluster) -> None:
    cluster.deploy("shop", shop())
    cluster.wait_running("shop_web", 3)
    cluster.stack("rm", "shop")
    wait_for("nothing left of the networks", lambda: not leftovers(cluster))


@pytest.mark.parametrize("netd_dies", [False, True])
def test_nothing_is_left_of_a_removed_stack_after_its_engine_was_killed(
    cluster: Cluster, *, netd_dies: bool
) -> None:
    cluster.deploy("shop", shop())
    cluster.wait_running("shop_web", 3)
    cluster.lab.kill_engine(2)
    if netd_dies:
        cluster.lab.kill_netd(2)
        cluster.lab.start_netd(2)
    cluster.lab.start_engine(2)
    cluster.wait_running("shop_web", 3)
    cluster.stack("rm", "shop")
    wait_for("nothing left of the networks", lambda: not leftovers(cluster), limit_s=30)
    held = cluster.api("GET", "/tasks")
    assert not held, held  # no task holds an address any more


def test_a_stack_can_be_deployed_again_right_after_its_removal(cluster: Cluster) -> None:
    for _ in range(2):
        cluster.deploy("shop", shop())
        cluster.wait_running("shop_web", 3)
        client = cluster.wait_running("shop_client", len(HOSTS))[0]
        assert python(cluster, client, ASK, "http://web:8080/", "1")
        cluster.stack("rm", "shop")


def test_a_network_is_listed_once_with_its_tasks_and_nodes(cluster: Cluster) -> None:
    cluster.deploy("shop", shop())
    cluster.wait_running("shop_web", 3)
    listed = [n for n in cluster.api("GET", "/networks") if n["Name"] == "shop_default"]
    assert [n["Driver"] for n in listed] == ["overlay"]
    shown = json.loads(cluster.docker("network", "inspect", "--verbose", "shop_default").stdout)[0]
    tasks = shown["Services"]["shop_web"]["Tasks"]
    assert sorted(task["EndpointIP"] for task in tasks) == addresses(cluster, "shop_web")
    assert {peer["Name"] for peer in shown["Peers"]} == {"h1", "h2", "h3"}
