"""The cluster's networks on a worker, whose engine has networks that stand for them."""

import json

import pytest

from cluster.model.ids import NetworkId
from cluster.model.networks.network_view import IngressView, NetworkView, NodeView
from tests.compat.memory_node import MemoryNode
from tests.unit.cluster.api.api_client import Client

FRONT = NetworkView(
    id=NetworkId("f" * 25),
    name="front",
    vni=4097,
    subnet="10.0.1.0/24",
    gateway="10.0.1.1",
    is_attachable=True,
    labels={"a": "b"},
)
INGRESS = NetworkView(
    id=NetworkId("i" * 25), name="ingress", vni=4096, subnet="10.255.0.0/16", gateway="10.255.0.1"
)


@pytest.fixture
def worker(with_engine: Client, local_node: MemoryNode) -> Client:
    local_node.become_worker()
    ingress = IngressView(network=INGRESS, own_address="10.255.0.2")
    local_node.view = NodeView(
        own_index=1, own_address="192.0.2.1", networks=(FRONT,), ingress=ingress
    )
    return with_engine


async def test_a_worker_lists_the_networks_that_it_is_in(worker: Client) -> None:
    _, networks = await worker("GET", "/networks")
    assert [n["Name"] for n in networks] == ["front", "ingress", "bridge"]
    assert [(n["Driver"], n["Scope"], n["Ingress"]) for n in networks[:2]] == [
        ("overlay", "swarm", False),
        ("overlay", "swarm", True),
    ]
    for filters, names in (({"label": ["a=b"]}, {"front"}), ({"scope": ["local"]}, set())):
        _, networks = await worker("GET", "/networks", filters=json.dumps(filters))
        assert {n["Name"] for n in networks} - {"bridge"} == names


@pytest.mark.parametrize("text", ["front", FRONT.id, "fff"])
async def test_a_worker_shows_a_network_with_its_own_containers(worker: Client, text: str) -> None:
    status, shown = await worker("GET", f"/networks/{text}")
    assert (status, shown["Id"], shown["Attachable"]) == (200, FRONT.id, True)
    assert shown["IPAM"]["Config"] == [{"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}]
    assert shown["Containers"] == {"c": {"Name": "web.1.t"}}


async def test_a_worker_cannot_remove_a_network_of_the_cluster(worker: Client) -> None:
    status, content = await worker("DELETE", "/networks/front")
    assert status == 503
    assert "This node is not a swarm manager" in content["message"]
    assert (await worker("DELETE", "/networks/own"))[0] == 299


async def test_other_networks_are_left_to_the_engine_of_the_worker(
    worker: Client, local_node: MemoryNode
) -> None:
    assert (await worker("GET", "/networks/other"))[0] == 299
    _, passed_on = await worker("GET", "/networks/front", scope="local")
    assert json.loads(passed_on).keys() == {"Containers"}
    local_node.view = None
    _, passed_on = await worker("GET", "/networks")
    assert [n["Name"] for n in json.loads(passed_on)] == ["bridge", "front"]


async def test_pruning_keeps_networks_of_the_cluster(worker: Client) -> None:
    """A stopped container would not find its network again."""
    assert await worker("POST", "/networks/prune") == (200, {"NetworksDeleted": ["old"]})
    for filters in ({"label!": ["a"]}, {"label": ["c"]}, {"until": ["0.5"]}):
        status, content = await worker("POST", "/networks/prune", filters=json.dumps(filters))
        assert (status, content) == (200, {"NetworksDeleted": None})
