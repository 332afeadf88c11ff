"""A task of an encrypted network runs only on a node that has WireGuard."""

import pytest
from msgspec.structs import replace

from cluster.ca.wireguard_key import new_node_key
from cluster.model.networks.encryption import ENCRYPTED_VNI, WireGuardInfo
from cluster.model.nodes.node import NETWORK_PLUGIN, EngineDescription, NodeDescription
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.tasks.task_state import TaskState
from cluster.scheduler.filters import Pipeline
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.requirements import requirements_of
from tools.support.builders import make_network, make_node, make_service, make_state, make_task

KEY = new_node_key("a").public_key
PLAIN_VNI = 0x100000


def accepts(vni: int, wireguard: WireGuardInfo | None) -> bool:
    network = make_network("front", subnet="10.0.0.0/24", vni=vni)
    place = NetworkAttachment(network_id=network.id, address="10.0.0.3/24")
    task = replace(make_task("t", make_service("web"), state=TaskState.PENDING), networks=(place,))
    engine = EngineDescription(plugins=(NETWORK_PLUGIN,))
    description = NodeDescription(hostname="a", engine=engine, wireguard=wireguard)
    node = replace(make_node("a"), description=description)
    return Pipeline(requirements_of(task, make_state(network))).accepts(NodeLoad(node))


def test_a_node_with_wireguard_gets_a_task_of_an_encrypted_network() -> None:
    wireguard = WireGuardInfo(public_key=KEY, implementation="kernel")
    assert accepts(PLAIN_VNI | ENCRYPTED_VNI, wireguard)


@pytest.mark.parametrize(
    "wireguard", [None, WireGuardInfo(public_key=KEY)], ids=["no key", "only a key"]
)
def test_a_node_without_wireguard_gets_only_tasks_of_plain_networks(
    wireguard: WireGuardInfo | None,
) -> None:
    assert accepts(PLAIN_VNI, wireguard)
    assert not accepts(PLAIN_VNI | ENCRYPTED_VNI, wireguard)
