"""Ingress ports: every node accepts connections, and the server sees the client's address."""

import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import product
from pathlib import Path

import pytest

from tests.e2e.conftest import Measure
from tests.support.network_leftovers import leftovers
from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, Cluster, Container, idle, wait_for
from tools.lab.host import ROOT, in_parallel
from tools.workloads.held_connection import holding
from tools.workloads.probe_service import PORT, PROBE, both, load, probe, server, unchecked_server

KINDS = ("tcp", "udp")
TWO_HOSTS = {"constraints": ["node.hostname != h3"], "max_replicas_per_node": 1}


@pytest.fixture
def client(cluster: Cluster) -> Iterator[ClientHost]:
    with ClientHost(cluster.lab).plugged_in() as host:
        yield host


def from_client(client: ClientHost, *arguments: object) -> list[str]:
    return client.run(*probe("ask", *arguments)).stdout.splitlines()


def from_host(cluster: Cluster, host: int, *arguments: object) -> list[str]:
    return cluster.lab.enter(host, *probe("ask", *arguments)).stdout.splitlines()


def from_container(cluster: Cluster, container: Container, *arguments: object) -> list[str]:
    command = ("python3", "-c", PROBE.read_text(), "ask", *map(str, arguments))
    return cluster.enter(container, *command).stdout.splitlines()


def names(answers: list[str]) -> Counter[str]:
    return Counter(answer.split()[0] for answer in answers)


def answers_everywhere(cluster: Cluster, client: ClientHost, port: int, wanted: set[str]) -> None:
    """Wait until each node's port leads to exactly these tasks."""
    for host in HOSTS:
        ask = partial(from_client, client, "tcp", cluster.address(host), port, 2 * len(wanted))
        wait_for(
            f"h{host}:{port} to lead to {wanted}",
            lambda ask=ask: names(ask()) == dict.fromkeys(wanted, 2),
        )


def vip_of(cluster: Cluster, service: str) -> str:
    """The virtual address of a service of `shop` in the stack's own network."""
    found = cluster.api("GET", "/networks/shop_default?verbose=true")
    return str(found["Services"][f"shop_{service}"]["VIP"])


def port_is_gone(cluster: Cluster, host: int) -> bool:
    """Whether a host has neither rules nor an uplink nor connections of port 8080, which is free.

    Those that its containers had to other hosts are no matter of its port.
    """
    own = ("127.0.0.1", cluster.address(host))
    remembered = (
        "from cluster.network.kernel.conntrack import Conntrack\n"
        "found = Conntrack().connections()\n"
        f"print(*(c for c in found if c.destination_port == 8080 and c.destination in {own}))\n"
    )
    listing = ("env", f"PYTHONPATH={ROOT}", sys.executable, "-c", remembered)
    rules = cluster.lab.enter(host, "nft", "list", "tables").stdout
    links = cluster.lab.enter(host, "ip", "-o", "link").stdout
    rest = "table ip stackyard" in rules or "stk-up" in links  # every member has one of inet
    rest = rest or bool(cluster.lab.enter(host, *listing).stdout.strip())
    bound = ("python3", "-c", "import socket; socket.create_server(('', 8080))")
    return not rest and not cluster.lab.enter(host, *bound, check=False).returncode


def test_every_node_accepts_connections_and_the_server_sees_the_client(
    cluster: Cluster, client: ClientHost
) -> None:
    for host in HOSTS:
        cluster.lab.enter(host, "iptables", "-P", "FORWARD", "DROP")  # as Docker has it by default
    services = {
        "web": unchecked_server(*both(8080), placement=TWO_HOSTS),
        "other": idle(mode="global", placement={"constraints": ["node.hostname != h2"]}),
    }
    cluster.deploy("shop", services)
    web = cluster.wait_running("shop_web", 2)
    others = cluster.wait_running("shop_other", 2)  # one beside a server, and one without any
    assert {container.host for container in web} == {1, 2}
    answers_everywhere(cluster, client, 8080, {"1", "2"})
    for host, kind in product(HOSTS, KINDS):
        answers = Counter(from_client(client, kind, cluster.address(host), 8080, 4))
        assert answers == {f"1 {client.address}": 2, f"2 {client.address}": 2}, f"h{host}/{kind}"
    line = cluster.docker("service", "ls", "--format", "{{.Name}} {{.Ports}}").stdout
    assert "shop_web *:8080->8000/tcp, *:8080->8000/udp" in line.splitlines()

    # The hosts and their containers can use the port too.
    for host, kind in product(HOSTS, KINDS):
        for address in ("127.0.0.1", cluster.address(host)):
            answers = names(from_host(cluster, host, kind, address, 8080, 4))
            assert answers == {"1": 2, "2": 2}, f"h{host} to {address}/{kind}"
    for container, kind in product((web[0], *others), KINDS):
        places = {(cluster.address(host), 8080) for host in (container.host, 3)}
        for address, port in (*places, ("web", PORT)):
            answers = names(from_container(cluster, container, kind, address, port, 4))
            where = f"{container.service} on h{container.host} to {address}/{kind}"
            assert answers == {"1": 2, "2": 2}, where
    for container, kind in zip(others, KINDS, strict=True):
        answers = names(from_container(cluster, container, kind, "tasks.web", PORT, 1))
        assert answers in ({"1": 1}, {"2": 1}), f"h{container.host}"


@pytest.mark.variant(of="test_the_host_redirects_only_published_ports_and_addresses")
def test_a_port_is_published_only_on_its_addresses(cluster: Cluster, client: ClientHost) -> None:
    on_h2 = cluster.address(2)
    services = {
        "mesh": unchecked_server(
            *both(8081, host_ip="127.0.0.1"),
            *both(8082, host_ip=on_h2),
            *both(8083, **{"x-hide-client": True}),
            *both(9090, mode="host"),  # beside ingress ports of the same service
            replicas=1,
        ),
        "node": unchecked_server(*both(8084, mode="host", host_ip="127.0.0.1"), mode="global"),
    }
    del services["node"]["deploy"]["replicas"]
    cluster.deploy("shop", services)
    (mesh,) = cluster.wait_running("shop_mesh", 1)
    cluster.wait_running("shop_node", len(HOSTS))
    answers_everywhere(cluster, client, 8083, {"1"})
    for host, kind in product(HOSTS, KINDS):
        for port in (8081, 8084):
            ask = partial(from_host, cluster, host, kind, "127.0.0.1", port, 1)
            wait_for(f"h{host}:{port}", lambda ask=ask: not ask()[0].startswith("error"))
            for said in (
                from_host(cluster, host, kind, cluster.address(host), port, 1),
                from_client(client, kind, cluster.address(host), port, 1),
            ):
                assert said[0].startswith("error"), f"h{host}:{port}: {said}"
        for port, only in ((8082, 2), (9090, mesh.host)):
            said = from_client(client, kind, cluster.address(host), port, 1)
            assert said == [f"1 {client.address}"] if host == only else said[0].startswith("error")
        (hidden,) = from_client(client, kind, cluster.address(host), 8083, 1)
        node = cluster.node(host)
        assert hidden.split()[1] != client.address, f"h{host}: {node['ID']} {hidden}"


@pytest.mark.variant(of="test_a_port_belongs_to_its_service_until_it_is_changed_or_removed")
def test_a_renamed_service_gets_its_port_only_once_it_runs(
    cluster: Cluster, client: ClientHost
) -> None:
    def named(name: str) -> dict[str, object]:
        service = server(f"8080:{PORT}", replicas=1)
        return {**service, "environment": {**service["environment"], "NAME": name}}

    cluster.deploy("shop", {"web": named("old")})
    answers_everywhere(cluster, client, 8080, {"old"})
    with load(client.argv(*probe("load", 8080, *map(cluster.address, HOSTS)))) as tally:
        broken = {**named("new"), "command": ["no-such-program"]}
        said = cluster.deploy("shop", {"front": broken}, "--prune", code=3).stderr
        assert "all services are back at revision 1" in said
        assert cluster.service_names() == {"shop_web"}
        answers_everywhere(cluster, client, 8080, {"old"})
        for name, options in (("front", ()), ("last", ("--atomic",))):
            cluster.deploy("shop", {name: named(name)}, "--prune", *options)
            answers_everywhere(cluster, client, 8080, {name})
    assert tally.good > 100
    assert tally.bad <= 1 + tally.good // 1000, tally.errors
    cluster.stack("rollback", "--stable", "0", "shop")
    assert cluster.service_names() == {"shop_front"}
    answers_everywhere(cluster, client, 8080, {"front"})


def test_ports_and_virtual_addresses_follow_updates_scaling_and_drains_under_load(
    cluster: Cluster, client: ClientHost
) -> None:
    def slots() -> set[str]:
        return {str(task.slot) for task in cluster.running_tasks("shop_web")}

    on_h1 = {"constraints": ["node.hostname == h1"]}
    cluster.deploy(
        "shop", {"web": server(f"8080:{PORT}", replicas=3), "other": idle(placement=on_h1)}
    )
    web = cluster.wait_running("shop_web", 3)
    (other,) = cluster.wait_running("shop_other", 1)
    answers_everywhere(cluster, client, 8080, {"1", "2", "3"})
    nodes = [cluster.address(host) for host in HOSTS]
    by_name = cluster.argv_in(other, "python3", "-c", PROBE.read_text(), "load", str(PORT), "web")
    with load(client.argv(*probe("load", 8080, *nodes))) as outer:
        with load(by_name) as inner:
            cluster.docker("service", "update", "--detach", "--force", "shop_web")
            cluster.wait_running("shop_web", 3, without=[c.id for c in web])
            cluster.stack("service", "scale", "shop_web=1")
            cluster.wait_running("shop_web", 1)
            answers_everywhere(cluster, client, 8080, slots())
            cluster.stack("service", "scale", "shop_web=3")
            web = cluster.wait_running("shop_web", 3)
        cluster.stack("node", "drain", "h2")
        cluster.wait_running("shop_web", 3, without=[c.id for c in web if c.host == 2])
    answers_everywhere(cluster, client, 8080, slots())
    assert inner.good > 100
    assert not inner.bad, inner.errors
    assert outer.good > 100
    # About one connection in several thousand may be refused on a busy machine; docs/reference/requirements.md.
    assert outer.bad <= 1 + outer.good // 1000, outer.errors


def test_a_port_belongs_to_its_service_until_it_is_changed_or_removed(
    cluster: Cluster, client: ClientHost
) -> None:
    def is_refused(host: int, port: int) -> bool:
        said = from_client(client, "tcp", cluster.address(host), port, 1)
        return said == [f"error {ConnectionRefusedError.__name__}"]

    cluster.deploy("shop", {"web": unchecked_server(f"8090:{PORT}")})
    cluster.wait_running("shop_web", 2)
    answers_everywhere(cluster, client, 8090, {"1", "2"})

    # A changed number restarts no task.
    before = cluster.container_ids("shop_web")
    change = ("--publish-rm", f"{PORT}", "--publish-add", f"8080:{PORT}")
    cluster.docker("service", "update", "--detach", *change, "shop_web")
    answers_everywhere(cluster, client, 8080, {"1", "2"})
    assert all(is_refused(host, 8090) for host in HOSTS)
    assert cluster.container_ids("shop_web") == before

    owner = cluster.service("shop_web")["ID"]
    taken = f"port '8080' is already in use by service 'shop_web' ({owner}) as an ingress port"
    for port in (f"8080:{PORT}", {"target": PORT, "published": 8080, "mode": "host"}):
        said = cluster.deploy("far", {"web": unchecked_server(port)}, code=1)
        assert taken in said.stderr
    cluster.docker("service", "create", "--detach", "-p", str(PORT), "--name", "any", "nosuch:1")
    assert cluster.service("any")["Endpoint"]["Ports"][0]["PublishedPort"] == 30000

    cluster.docker("service", "rm", "any")
    cluster.stack("rm", "shop")
    for host in HOSTS:
        wait_for(f"nothing left on h{host}", partial(port_is_gone, cluster, host))
        assert is_refused(host, 8080)
    cluster.deploy("far", {"web": unchecked_server(f"8080:{PORT}", replicas=1)})
    answers_everywhere(cluster, client, 8080, {"1"})


@pytest.mark.variant(of="test_connections_survive_an_engine_restart_with_live_restore")
def test_connections_and_tasks_survive_killed_engines_with_live_restore(
    cluster: Cluster, client: ClientHost, measure: Measure
) -> None:
    services = {
        "web": unchecked_server(f"8080:{PORT}", replicas=1, placement=TWO_HOSTS),
        "other": idle(mode="global"),
    }
    cluster.deploy("shop", services)
    (web,) = cluster.wait_running("shop_web", 1)
    others = cluster.wait_running("shop_other", len(HOSTS))
    answers_everywhere(cluster, client, 8080, {"1"})
    far = next(c for c in others if c.host != web.host)
    pid = cluster.inspect(far)["State"]["Pid"]
    inside = ("nsenter", "-t", str(pid), "-n", "--", *probe("hold", vip_of(cluster, "web"), PORT))
    asking = ("python3", "-c", PROBE.read_text(), "ask", "tcp", "web", str(PORT), "1")
    resolving = ("nsenter", "-t", str(pid), "-m", "-n", "--", *asking)  # with its resolv.conf
    with cluster.lab.live_restore(*HOSTS), cluster.long_heartbeats():
        with (
            holding(cluster.lab.argv_in(far.host, *inside)) as inner,
            holding(client.argv(*probe("hold", cluster.address(3), 8080))) as outer,
        ):
            assert outer.peer == f"1 {client.address}"
            with cluster.unchanged("shop_web", "shop_other"):
                in_parallel(lambda host: cluster.lab.kill_engine(host.index), cluster.lab.hosts())
                assert [one.say("alone") for one in (inner, outer)] == ["alone"] * 2
                for host in HOSTS:
                    said = from_client(client, "tcp", cluster.address(host), 8080, 1)
                    assert said == [f"1 {client.address}"], f"h{host}"
                by_name = partial(cluster.lab.enter, far.host, *resolving)
                wait_for("names without an engine", lambda: by_name().stdout.startswith("1 "))
                in_parallel(lambda host: cluster.lab.start_engine(host.index), cluster.lab.hosts())
                with measure("names are answered after kill -9 of all engines and their start"):
                    for container in others:
                        ask = partial(from_container, cluster, container, "tcp", "web", PORT, 1)
                        wait_for("web to answer", lambda ask=ask: names(ask()) == {"1": 1})
                for host in HOSTS:
                    cluster.wait_for_node(host, "ready")
            cluster.stack("service", "scale", "shop_web=2")  # what stayed is managed as before
            cluster.wait_running("shop_web", 2)
            answers_everywhere(cluster, client, 8080, {"1", "2"})
            assert [one.say("and more") for one in (inner, outer)] == ["and more"] * 2
        cluster.stack("rm", "shop")
        wait_for("nothing left of the networks", lambda: not leftovers(cluster))
        for host in HOSTS:
            wait_for(f"nothing left on h{host}", partial(port_is_gone, cluster, host))


@pytest.mark.variant(of="test_connections_survive_a_restart_of_the_network_process")
def test_connections_survive_restarts_of_the_daemons(
    cluster: Cluster, client: ClientHost, measure: Measure
) -> None:
    ports = [f"8080:{PORT}"]
    cluster.deploy("shop", {"web": unchecked_server(*ports, replicas=1, placement=TWO_HOSTS)})
    (web,) = cluster.wait_running("shop_web", 1)
    answers_everywhere(cluster, client, 8080, {"1"})
    command = client.argv(*probe("hold", cluster.address(3), 8080))
    with cluster.long_heartbeats(), holding(command) as held:
        assert held.peer == f"1 {client.address}"
        for what, new_port in (("netd", 8081), ("stackd", 8082)):
            for host in HOSTS:
                getattr(cluster.lab, f"kill_{what}")(host)
            assert held.say(f"without {what}") == f"without {what}"
            for host in HOSTS:
                said = from_client(client, "tcp", cluster.address(host), 8080, 1)
                assert said == [f"1 {client.address}"], f"h{host} without {what}"
            with measure(f"names are answered after the start of {what} on all hosts"):
                for host in HOSTS:
                    getattr(cluster.lab, f"start_{what}")(host)
                ask = partial(from_container, cluster, web, "tcp", "web", PORT, 1)
                wait_for("web to answer", lambda ask=ask: names(ask()) == {"1": 1})
            assert held.say(f"{what} is back") == f"{what} is back"
            ports.append(f"{new_port}:{PORT}")
            cluster.deploy("shop", {"web": unchecked_server(*ports, replicas=1)})
            answers_everywhere(cluster, client, new_port, {"1"})
            assert held.say("and after a change") == "and after a change"


@pytest.mark.variant(of="test_a_task_in_a_network_needs_a_node_that_can_join_it")
def test_a_node_without_its_network_process_gets_no_task_and_publishes_nothing(
    cluster: Cluster, client: ClientHost
) -> None:
    def has_plugin() -> bool:
        plugins = cluster.node(3)["Description"]["Engine"]["Plugins"]
        return {"Type": "Network", "Name": "stackyard"} in plugins

    cluster.lab.kill_netd(3)
    Path(cluster.lab.host(3).netd_socket).unlink()
    try:
        wait_for("the node to say so", lambda: not has_plugin())
        services = {
            "web": unchecked_server(f"8080:{PORT}", replicas=3),
            "lost": idle(placement={"constraints": ["node.hostname == h3"]}),
        }
        cluster.deploy("shop", services, "--detach")
        assert {c.host for c in cluster.wait_running("shop_web", 3)} == {1, 2}
        for host in (1, 2):
            ask = partial(from_client, client, "tcp", cluster.address(host), 8080, 3)
            wait_for(f"h{host}", lambda ask=ask: names(ask()) == {"1": 1, "2": 1, "3": 1})
        assert from_client(client, "tcp", cluster.address(3), 8080, 1)[0].startswith("error")
        reason = "stack-netd does not run on 1 node"
        wait_for(reason, lambda: any(reason in t.error for t in cluster.tasks("shop_lost")))
    finally:
        cluster.lab.start_netd(3)
    assert {c.host for c in cluster.wait_running("shop_lost", 1)} == {3}


def test_a_port_used_by_a_program_of_the_host_is_not_taken_over(
    cluster: Cluster, client: ClientHost
) -> None:
    listen = "import socket; s = socket.create_server(('', 8080)); print(1, flush=True); input()"
    with subprocess.Popen(
        cluster.lab.argv_in(2, "python3", "-c", listen),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as program:
        assert program.stdout is not None
        assert program.stdin is not None
        program.stdout.readline()
        cluster.deploy("shop", {"web": unchecked_server(f"8080:{PORT}", replicas=1)})
        cluster.wait_running("shop_web", 1)
        for host in (1, 3):
            ask = partial(from_client, client, "tcp", cluster.address(host), 8080, 1)
            wait_for(f"h{host}", lambda ask=ask: ask() == [f"1 {client.address}"])
        (problem,) = wait_for("its problem", lambda: cluster.lab.netd(2, "GET", "/status")["ports"])
        assert problem.startswith("port 8080/tcp cannot be published on this node")
        assert problem in cluster.stack("cluster", "doctor", code=1).stdout
        program.stdin.close()
    answers_everywhere(cluster, client, 8080, {"1"})
