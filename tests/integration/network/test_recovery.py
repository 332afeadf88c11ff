"""Networks after restarts of processes, engines and hosts, and after their removal."""

import contextlib
import signal

import msgspec
import pytest

from cluster.model.ids import ServiceId
from cluster.model.networks.network_view import NEIGHBOURS, PublishedPort
from cluster.network.device_names import TABLE
from tests.integration.network.plain_containers import plain_container
from tools.workloads.data_plane import PORT, DataPlane, Net, eventually

VIP = "10.50.1.200"


def test_connections_survive_a_restart_of_the_network_process(plane: DataPlane) -> None:
    entry = plane.lab.host(1).address
    with plane.holding("cli.1", VIP) as inner, plane.holding("client", entry, 8080) as outer:
        plane.lab.kill_netd(1, signal.SIGKILL)
        assert [inner.say("x"), outer.say("x")] == ["x", "x"]
        assert plane.answering("cli.1", "tcp", VIP, count=4) == {"web.1": 2, "web.2": 2}
        assert plane.answering("client", "tcp", entry, 8080, 4) == {"web.1": 2, "web.2": 2}
        plane.lab.start_netd(1)
        eventually(lambda: plane.dns("cli.1", "web") == f"0 {VIP}", "names are answered again")
        assert [inner.say("y"), outer.say("y")] == ["y", "y"]
        assert plane.answering("cli.1", "tcp", VIP, count=4) == {"web.1": 2, "web.2": 2}
    assert plane.lab.netd(1, "GET", "/status")["problems"] == {}


def test_a_network_process_rebuilds_a_damaged_state(plane: DataPlane) -> None:
    def endpoints() -> dict[str, list[tuple[str, bool]]]:
        found = plane.lab.netd(1, "GET", "/status")["networks"]
        return {n["id"]: [(e["address"], bool(e["link"])) for e in n["endpoints"]] for n in found}

    before = endpoints()
    assert before["frontnet00"]
    entry = plane.lab.host(1).address
    with plane.holding("cli.1", VIP) as inner, plane.holding("client", entry, 8080) as outer:
        plane.lab.kill_netd(1, signal.SIGKILL)
        (plane.lab.host(1).directory / "netd" / "network.json").write_text("{")
        plane.lab.start_netd(1)
        plane.send(1)
        eventually(lambda: endpoints() == before, "the engine has told of its containers")
        assert [inner.say("x"), outer.say("x")] == ["x", "x"]
        # A network that the engine made before is used for new containers.
        plane.run(1, "late.1", {"frontnet00": "10.50.1.41"})
        assert plane.ask("late.1", "tcp", "10.50.1.11") == ["web.1 10.50.1.41"]
        plane.stop("late.1")
        plane.send()
    assert endpoints() == before


@pytest.mark.parametrize("sig", [signal.SIGTERM, signal.SIGKILL], ids=["restart", "kill"])
def test_connections_survive_an_engine_restart_with_live_restore(
    plane: DataPlane, sig: signal.Signals
) -> None:
    entry = plane.lab.host(1).address
    with contextlib.ExitStack() as stack:
        stack.enter_context(plane.lab.live_restore(1))
        inner = [stack.enter_context(plane.holding("cli.1", VIP)) for _ in range(2)]
        outer = [stack.enter_context(plane.holding("client", entry, 8080)) for _ in range(2)]
        for held in (inner, outer):  # to the task here, and to the one elsewhere
            assert {one.peer.split()[0] for one in held} == {"web.1", "web.2"}
        plane.lab.kill_engine(1, sig)
        assert [one.say("x") for one in (*inner, *outer)] == ["x"] * 4
        assert plane.answering("client", "tcp", entry, 8080, 2) == {"web.1": 1, "web.2": 1}
        eventually(lambda: plane.dns("web.1", "web") == f"0 {VIP}", "names without the engine")
        eventually(lambda: plane.dns("cli.1", "db") == "0 10.50.2.200", "names of a second network")
        assert plane.dns("web.1", "db") == "3"  # which web.1 is not in
        plane.lab.start_engine(1)
        assert [one.say("y") for one in (*inner, *outer)] == ["y"] * 4
        eventually(
            lambda: "stackyard" not in plane.inside("web.1", "nft", "list", "tables").stdout,
            "the engine gets the queries again",
        )
        # New containers have their place beside those that stayed.
        plane.run(1, "late.1", {"frontnet00": "10.50.1.42"})
        assert plane.ask("late.1", "tcp", "10.50.1.11") == ["web.1 10.50.1.42"]
        plane.stop("late.1")
        plane.send()
        assert [one.say("z") for one in (*inner, *outer)] == ["z"] * 4
    assert plane.dns("cli.1", "web") == f"0 {VIP}"
    assert plane.answering("client", "tcp", entry, 8080, 2) == {"web.1": 1, "web.2": 1}


def test_a_restarted_host_restores_its_networks(plane: DataPlane) -> None:
    address = plane.lab.host(3).address
    plane.lab.poweroff(3)
    plane.lab.poweron(3)
    eventually(
        lambda: plane.answering("client", "tcp", address, 8080, 2) == {"web.1": 1, "web.2": 1},
        "the node without tasks answers on published ports",
    )


def test_nothing_is_left_of_removed_networks(plane: DataPlane) -> None:
    net = plane.add_network(Net("tempnet000", "temp_default", 0x100009, "10.50.9"))

    def of_host(*command: str) -> str:
        return plane.inside("h2", *command).stdout

    before = of_host("ip", "-brief", "link")
    plane.run(2, "temp.1", {net.id: "10.50.9.11"})
    assert "stknet-tempnet0" in of_host("ls", "/run/netns")
    # The network leaves the view before its container has gone.
    del plane.nets[net.id]
    plane.send()
    assert plane.ask("temp.1", "tcp", "10.50.9.11") == ["temp.1 10.50.9.11"]
    plane.stop("temp.1")
    assert "stknet-tempnet0" not in of_host("ls", "/run/netns")
    plane.lab.engine(2, "DELETE", f"/networks/sy-{net.id}")

    def names(listing: str) -> set[str]:
        return {line.split("@")[0].split()[0] for line in listing.splitlines()}

    eventually(
        lambda: names(of_host("ip", "-brief", "link")) == names(before), "the links are gone"
    )


def test_an_orphaned_link_is_removed(plane: DataPlane) -> None:
    inside = ("nsenter", "--net=/run/netns/stknet-frontnet")
    make = ("ip", "link", "add", "vdeadbeef0000", "type", "veth", "peer", "x")
    assert not plane.inside("h2", *inside, *make).returncode
    eventually(
        lambda: "vdeadbeef" not in plane.inside("h2", *inside, "ip", "link").stdout,
        "the leftover link is gone",
        limit_s=60,
    )


def test_packets_with_a_forged_source_are_dropped(plane: DataPlane) -> None:
    def dropped() -> int:
        inside = ("nsenter", "--net=/run/netns/stknet-frontnet")
        lines = plane.inside("h1", *inside, "cat", "/proc/net/netstat").stdout.splitlines()
        counters = dict(zip(lines[0].split(), lines[1].split(), strict=True))
        return int(counters["IPReversePathFilter"])

    before = dropped()
    script = (
        "import socket; s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM);"
        "s.setsockopt(socket.IPPROTO_IP, 19, 1); s.bind(('10.50.1.12', 5555));"  # IP_TRANSPARENT
        f"s.sendto(b'x', ('10.50.1.11', {PORT}))"
    )
    done = plane.inside("cli.1", "python3", "-c", script)
    assert not done.returncode, done.stderr
    assert dropped() > before
    counted = plane.lab.netd(1, "GET", "/counters")["networks"]
    (front,) = (one for one in counted if one["name"] == "shop_front")
    assert front["forged_packets"] == dropped()


def test_only_nodes_can_send_to_tunnels(plane: DataPlane) -> None:
    script = (
        "import socket; s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM);"
        f"s.sendto(b'x' * 60, ('{plane.lab.host(1).address}', 4789))"
    )
    plane.inside("client", "python3", "-c", script)
    rules = plane.inside("h1", "nft", "list", "table", "inet", "stackyard").stdout
    (counted,) = (line for line in rules.splitlines() if "packets" in line)
    assert "packets 0 " not in counted
    assert plane.lab.netd(1, "GET", "/counters")["refused_tunnel_packets"] > 0


def refused(plane: DataPlane, place: str, source: str, target: int) -> int:
    """Send a tunnel packet from a container, as from `source` if given; how many its host drops."""
    host = plane.containers[place].host

    def counted() -> int:
        return int(plane.lab.netd(host, "GET", "/counters")["refused_tunnel_packets"])

    before = counted()
    address = plane.lab.host(target).address
    script = (
        "import socket; s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM);"
        "s.setsockopt(socket.IPPROTO_IP, 19, 1);"  # IP_TRANSPARENT
        f"s.bind(('{source}', 5555)); s.sendto(b'x' * 60, ('{address}', 4789))"
    )
    done = plane.inside(place, "python3", "-c", script)
    assert not done.returncode, done.stderr
    return counted() - before


def test_containers_cannot_send_to_tunnels(plane: DataPlane) -> None:
    peer = plane.lab.host(3).address
    with plain_container(plane, 1):
        sent = [refused(plane, "plain", *to) for to in (("", 2), (peer, 2), (peer, 1))]
        assert sent == [1, 1, 1]
    assert refused(plane, "cli.1", "", 2) == 1
    assert plane.ask("cli.1", "tcp", "10.50.1.12") == ["web.2 10.50.1.21"]  # tunnels go on


def test_in_a_large_cluster_containers_cannot_send_to_unknown_tunnels(plane: DataPlane) -> None:
    view, entry = plane.view(1), plane.lab.host(1).address
    others = (msgspec.structs.replace(view.nodes[1], index=100 + n) for n in range(2 * NEIGHBOURS))
    without_h3 = msgspec.structs.replace(view, nodes=(*view.nodes[:2], *others))
    with plain_container(plane, 1), plane.holding("client", entry, 8080) as held:
        counted = plane.lab.netd(1, "GET", "/counters")["ports"]
        try:
            assert not plane.lab.netd(1, "PUT", "/view", msgspec.to_builtins(without_h3))[
                "problems"
            ]
            assert refused(plane, "plain", "", 3) == 1
        finally:
            plane.send(1)
        assert held.say("x") == "x"
        assert plane.lab.netd(1, "GET", "/counters")["ports"] == counted


def test_containers_on_a_node_without_networks_cannot_send_to_tunnels(plane: DataPlane) -> None:
    def check() -> None:
        with plain_container(plane, 3):
            sent = [
                refused(plane, "plain", *to) for to in (("", 1), (plane.lab.host(2).address, 1))
            ]
            assert sent == [1, 1]

    def has_rules() -> bool:
        return not plane.inside("h3", "nft", "list", "table", "inet", TABLE).returncode

    try:
        without = msgspec.structs.replace(plane.view(3), networks=(), ingress=None)
        plane.lab.netd(3, "PUT", "/view", msgspec.to_builtins(without))
        assert plane.lab.netd(3, "GET", "/status")["networks"] == []
        check()
        plane.inside("h3", "nft", "flush", "ruleset")  # as a firewall does when it is restarted
        plane.lab.kill_engine(3, signal.SIGTERM)
        plane.lab.start_engine(3)  # which makes its own rules again
        eventually(has_rules, "the rules are restored")
        check()
    finally:
        plane.send(3)


def test_connections_to_a_port_are_reset_when_its_service_is_removed(plane: DataPlane) -> None:
    service = "idpassing"
    port = PublishedPort(
        protocol="tcp", published_port=8085, target_port=PORT, service_id=ServiceId(service)
    )
    where = {"frontnet00": "10.50.1.15", "ingress0net": "10.255.1.15"}
    entry = plane.lab.host(2).address
    plane.ports.append(port)
    plane.run(1, "passing.1", where, service=service)
    assert plane.ask("h2", "tcp", "127.0.0.1", 8085)[0].startswith("passing.1 ")
    with plane.holding("client", entry, 8085) as held:
        plane.ports.remove(port)
        plane.send()
        assert held.say("who is served still") == "who is served still"
        assert plane.connections("h2", 8085)
        plane.stop("passing.1")
        plane.send()
        for place in ("h2", "h2/stknet-ingress0"):
            assert not plane.connections(place, 8085), place
        assert held.say("nobody is here").startswith(("error", "closed"))


def test_host_mode_and_ingress_ports_work_side_by_side(plane: DataPlane) -> None:
    where = {"frontnet00": "10.50.1.14", "ingress0net": "10.255.1.14"}
    bindings = {f"{PORT}/tcp": [{"HostIp": "", "HostPort": "8090"}]}
    plane.run(1, "host.1", where, PortBindings=bindings)
    client = plane.client.address
    assert plane.ask("client", "tcp", plane.lab.host(1).address, 8090) == [f"host.1 {client}"]
    assert plane.ask("client", "tcp", plane.lab.host(2).address, 8090) == [
        "error ConnectionRefusedError"
    ]
    plane.stop("host.1")
    assert plane.ask("client", "tcp", plane.lab.host(1).address, 8090) == [
        "error ConnectionRefusedError"
    ]


def test_containers_use_the_mtu_of_the_tunnel(plane: DataPlane) -> None:
    links = plane.inside("cli.1", "ip", "-o", "link").stdout
    assert links.count("mtu 1450") == 2, links
    links = plane.inside("blog.1", "ip", "-o", "link").stdout
    assert links.count("mtu 1300") == 1, links  # the network's option
