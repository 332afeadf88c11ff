"""One node's data plane in namespaces of its own, and views for it."""

import ctypes
import subprocess
from collections.abc import Callable
from pathlib import Path

import msgspec

from cluster.model.ids import NetworkId, ServiceId
from cluster.model.networks.network_view import (
    IngressView,
    NetworkView,
    NodeView,
    PublishedPort,
)
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.kernel import namespaces
from cluster.network.node_network import NodeNetwork
from cluster.system.libc import CLONE_NEWNET

CLONE_NEWNS = 0x20000
LIBC = ctypes.CDLL("libc.so.6", use_errno=True)
FRONT = NetworkView(
    id=NetworkId("front000"), name="front", vni=1, subnet="10.0.1.0/24", gateway="10.0.1.1"
)
EMPTY = NodeView(own_index=1, own_address="127.0.0.1")
WITH_FRONT = msgspec.structs.replace(EMPTY, networks=(FRONT,))
PLACE = EngineEndpoint(engine_network="e", network_id=FRONT.id, address="10.0.1.9", prefix=24)
ENDPOINT = "abcdef0123456789"


def ingress(network_id: str, vni: int) -> IngressView:
    return IngressView(
        network=NetworkView(
            id=NetworkId(network_id),
            name="ingress",
            vni=vni,
            subnet="10.255.0.0/16",
            gateway="10.255.255.254",
        ),
        own_address="10.255.0.1",
        node_addresses={1: "10.255.0.1"},
        ports=(
            PublishedPort(
                protocol="tcp", published_port=8080, target_port=80, service_id=ServiceId("web")
            ),
        ),
    )


def in_own_world(directory: Path, act: Callable[[NodeNetwork], None]) -> None:
    """Do something with a node's network in network and mount namespaces of its own."""

    def body() -> None:
        if LIBC.unshare(CLONE_NEWNET | CLONE_NEWNS):
            raise OSError(ctypes.get_errno(), "unshare")
        for command in (
            "mount --make-rprivate /",
            "mkdir -p /run/netns /run/wireguard",
            "mount -t tmpfs none /run/netns",
            "mount -t tmpfs none /run/wireguard",
            "ip link set lo up",
        ):
            subprocess.run(command.split(), check=True, timeout=60)
        network = NodeNetwork(directory)
        try:
            act(network)
        finally:
            network.close()

    namespaces.in_thread(body)
