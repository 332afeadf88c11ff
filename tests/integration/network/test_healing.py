"""The routes and translations of containers are compared with the plan, and restored."""

import subprocess
from contextlib import closing

import pytest
from msgspec.structs import replace

from cluster.network.node_network import NodeNetwork
from cluster.network.stored_state import StoredState
from tests.integration.network.lone_node import (
    ENDPOINT,
    PLACE,
    WITH_FRONT,
    in_own_world,
    ingress,
)

VIEW = replace(WITH_FRONT, ingress=ingress("ingress0", 2))
LINKED = replace(PLACE, is_gateway=True, ingress_address="10.255.0.9")
ROUTER = "ip netns exec stknet-front000"
INGRESS = "ip netns exec stknet-ingress0"
LINK = "vabcdef012345"


def shell(line):
    return subprocess.run(["sh", "-ec", line], check=True, capture_output=True, text=True).stdout


def kernel():
    listed = shell(
        f"{ROUTER} ip route; {ROUTER} ip neigh; {ROUTER} nft list ruleset; {INGRESS} ip route"
    )
    return listed.replace("linkdown ", "")


def connect(network):
    network.set_view(VIEW)
    network.adopt(StoredState())
    network.add_endpoint(ENDPOINT, LINKED)
    network.join(ENDPOINT, "sandbox")


@pytest.mark.parametrize(
    "damage",
    [
        f"{ROUTER} ip route delete 10.0.1.9; {INGRESS} ip route delete 10.255.0.9",
        f"{ROUTER} ip link set {LINK} down; {INGRESS} ip link set infront000 down",
        f"{ROUTER} ip link delete out0",
        f"{ROUTER} nft flush chain ip stackyard-ingress inward",
        f"{ROUTER} nft flush ruleset",
    ],
)
def test_what_another_program_removes_comes_back(tmp_path, damage):
    def act(network):
        connect(network)
        before = kernel()
        shell(damage)
        assert kernel() != before
        assert network.plane.verify(thoroughly=True) == {}
        assert kernel() == before

    in_own_world(tmp_path, act)


def test_a_process_that_has_lost_its_state_cuts_no_container_off(tmp_path):
    def act(network):
        connect(network)
        before = kernel()
        with closing(NodeNetwork(tmp_path / "lost")) as restarted:
            restarted.set_view(VIEW)
            restarted.plane.verify(thoroughly=True)
            assert kernel() == before
            restarted.adopt(StoredState())  # the engine has no such container
            for trace in ("10.0.1.9", "10.255.0.9", "out0"):
                assert trace not in kernel()

    in_own_world(tmp_path, act)


def test_the_link_follows_an_ingress_network_that_is_created_again(tmp_path):
    def act(network):
        connect(network)
        assert network.set_view(WITH_FRONT) == {}
        assert "10.255.0.9 dev infront000" in kernel()
        assert network.set_view(replace(VIEW, ingress=ingress("ingress1", 3))) == {}
        assert "10.255.0.9 dev infront000" in shell("ip -n stknet-ingress1 route")
        assert "default dev out0" in shell(f"{ROUTER} ip route")

    in_own_world(tmp_path, act)


@pytest.mark.parametrize("is_newer_linked", [False, True])
def test_an_ingress_address_stays_with_the_newer_of_two_containers(tmp_path, is_newer_linked):
    """The older one is left from before a power cut, until the engine's listing has removed it."""
    direct = replace(PLACE, network_id="ingress0", address=LINKED.ingress_address, prefix=16)
    endpoints = [(ENDPOINT, LINKED), ("0123456789abcdef", direct)]
    device = "infront000" if is_newer_linked else "v0123456789ab"

    def act(network):
        network.set_view(VIEW)
        network.adopt(StoredState())
        for endpoint_id, endpoint in reversed(endpoints) if is_newer_linked else endpoints:
            network.add_endpoint(endpoint_id, endpoint)
            network.join(endpoint_id, f"sandbox of {endpoint_id}")
        for _ in range(3):
            assert f"10.255.0.9 dev {device}" in kernel()
            assert network.plane.verify(thoroughly=True) == {}

    in_own_world(tmp_path, act)
