"""What is left of the networks after a node has left its cluster, and after `stackd uninstall`."""

import socket
import subprocess
from pathlib import Path

from msgspec.structs import replace

from cluster.ca.wireguard_key import new_node_key
from cluster.daemon.install.network_leftovers import remove_iptables_rules, remove_networks
from cluster.model.messages.diagnosis import DiagnosisOrder
from cluster.model.networks.network_view import NodeView
from cluster.model.networks.port_guard import ContainerGuards, PortGuard
from cluster.network.device_names import namespace_name
from cluster.network.encryption.wireguard import CONTROL_SOCKET
from cluster.network.engine_listing import Bridge
from cluster.network.firewall.fallback_rules import FallbackRules
from cluster.network.kernel import namespaces
from cluster.network.node_network import NodeNetwork
from cluster.network.stored_state import StoredState
from tests.integration.network.lone_node import (
    EMPTY,
    ENDPOINT,
    FRONT,
    PLACE,
    WITH_FRONT,
    in_own_world,
    ingress,
)

MEMBER = replace(WITH_FRONT, ingress=ingress("ingress0", 7), encryption_port=4788)
OUTSIDER = NodeView(own_index=0, own_address="")
ORDER = DiagnosisOrder(id="order", own_index=1, own_address="127.0.0.1", has_encryption=True)
OFFICE = ("192.0.2.0/24",)


def shell(script: str) -> str:
    return subprocess.check_output(["sh", "-ec", script], text=True, timeout=60)


def traces() -> set[str]:
    """Return the namespaces, links and tables of the host, and the socket of `wireguard-go`."""
    links = shell("ip -br link | cut -d ' ' -f 1 | cut -d @ -f 1").split()
    tables = [line for line in shell("nft list tables").splitlines() if "stackyard" in line]
    sockets = [path.name for path in CONTROL_SOCKET.parent.iterdir()]
    return {*namespaces.names(""), *links, *tables, *sockets}


def begin_diagnosis(network: NodeNetwork) -> None:
    network.plane.set_key(new_node_key("node"))
    assert network.set_view(MEMBER) == {}
    for probe in network.plane.open_probe(ORDER):
        probe.socket.close()  # as the exchange of packets does at its end
    assert {"stk-up", "stkwire", "stknet-doctor01", "table ip stackyard"} <= traces()


def test_a_node_that_leaves_during_a_diagnosis_removes_its_networks(tmp_path: Path) -> None:
    def act(network: NodeNetwork) -> None:
        before = traces()
        begin_diagnosis(network)
        assert network.set_view(OUTSIDER) == {}
        assert traces() == before
        network.plane.close_probe()  # the diagnosis ends later
        assert traces() == before

    in_own_world(tmp_path, act)


def test_uninstalling_removes_what_a_stopped_network_process_has_left(tmp_path: Path) -> None:
    def act(network: NodeNetwork) -> None:
        namespaces.create("of-the-owner")
        before = traces()
        begin_diagnosis(network)
        network.plane.guards.follow(MEMBER, [PortGuard(protocol="tcp", port=8080, allow=OFFICE)])
        assert "table inet stackyard_ports" in traces()
        network.close()
        assert remove_networks(tmp_path) == ""
        assert traces() == before
        assert remove_networks(tmp_path) == ""

    in_own_world(tmp_path, act)


def test_uninstalling_removes_the_socket_of_a_killed_wireguard_go(tmp_path: Path) -> None:
    def act(_: NodeNetwork) -> None:
        before = traces()
        namespaces.create("stkwire")
        with socket.socket(socket.AF_UNIX) as stale:
            stale.bind(str(CONTROL_SOCKET))
        assert remove_networks(tmp_path) == ""
        assert traces() == before

    in_own_world(tmp_path, act)


def test_uninstalling_disconnects_no_container(tmp_path: Path) -> None:
    def act(network: NodeNetwork) -> None:
        network.set_view(MEMBER)
        network.adopt(StoredState(engine_networks={"e": FRONT.id}))
        network.add_endpoint(ENDPOINT, PLACE)
        network.join(ENDPOINT, "sandbox")
        network.close()
        before = traces()
        assert namespace_name(FRONT.id) in before
        assert "containers still use them" in remove_networks(tmp_path)
        assert traces() == before

    in_own_world(tmp_path, act)


def test_uninstalling_opens_no_port_of_a_container(tmp_path: Path) -> None:
    def act(network: NodeNetwork) -> None:
        network.set_view(EMPTY)
        guard = PortGuard(protocol="tcp", port=5432, allow=OFFICE, target_port=5432)
        network.plane.guards.guard(ContainerGuards(container_id="db", guards=(guard,)))
        network.close()
        assert remove_networks(tmp_path) == ""
        assert "5432" in shell("nft list table inet stackyard_ports")

    in_own_world(tmp_path, act)


def test_uninstalling_removes_only_the_iptables_rules_of_the_networks(tmp_path: Path) -> None:
    def act(network: NodeNetwork) -> None:
        shell("echo 0 >/proc/sys/net/ipv4/ip_forward; iptables -N DOCKER-USER")
        shell("iptables -A OUTPUT -d 169.254.0.0/16 -j REJECT")
        listing = "iptables -S; iptables -t nat -S"
        before = shell(listing)
        network.set_view(replace(EMPTY, ingress=ingress("ingress0", 7)))
        fallback = FallbackRules()
        fallback.engine_uses_iptables = True
        bridges = [Bridge(device="docker0", masqueraded=("172.17.0.0/16",))]
        assert fallback.follow_engine("iptables", bridges)
        assert not fallback.follow_engine("iptables", bridges)
        shell("iptables -A FORWARD -j STACKYARD")  # a second jump
        assert "restart it" in remove_iptables_rules()
        assert shell(listing) == before.replace("FORWARD ACCEPT", "FORWARD DROP")
        assert remove_iptables_rules() == ""

    in_own_world(tmp_path, act)
