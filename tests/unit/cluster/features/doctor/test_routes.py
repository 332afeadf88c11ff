"""The doctor's findings and the counters of a network, in the API's form."""

from cluster.model.messages.diagnosis import Finding, finding
from tests.compat.memory_node import MANAGER_ID, WORKER_ID, MemoryNode
from tests.unit.cluster.api.api_client import Client

NOTHING = {"SentBytes": 0, "SentPackets": 0, "ReceivedBytes": 0, "ReceivedPackets": 0}


async def test_findings_with_one_cause_are_joined_only_on_request(manager, local_node) -> None:
    async def diagnose(on_leader):
        return [Finding("note", "engine", name, name, "is old", "upgrade") for name in ("h1", "h2")]

    local_node.diagnose = diagnose
    _, found = await manager("POST", "/stackyard/diagnosis")
    assert [one["NodeID"] for one in found] == ["h1", "h2"]
    _, joined = await manager("POST", "/stackyard/diagnosis?joined=1")
    assert [(one["Node"], one["Text"]) for one in joined] == [("h1, h2", "is old")]


async def test_a_finding_has_its_code_and_its_objects(manager, local_node) -> None:
    async def diagnose(on_leader):
        problem = finding("error", "volumes.missing", None, "it is missing", "load it")
        return [problem.about(stack="shop", volumes=["uploads"])]

    local_node.diagnose = diagnose
    _, [found] = await manager("POST", "/stackyard/diagnosis")
    assert (found["Check"], found["Code"], found["Stack"]) == ("volumes", "volumes.missing", "shop")
    assert (found["Volumes"], found["Services"], found["Domains"]) == (["uploads"], [], [])


async def test_counters_are_listed_by_node_and_missing_nodes_are_named(manager: Client) -> None:
    assert await manager("GET", "/stackyard/networks/ingress/counters") == (
        200,
        {
            "Nodes": [
                {
                    "NodeID": MANAGER_ID,
                    "Node": "vm",
                    "Traffic": {**NOTHING, "SentBytes": 4096, "SentPackets": 8},
                    "Tunnel": NOTHING,
                    "Connections": {"shop_web": 6},
                    "ForgedPackets": 1,
                    "RefusedTunnelPackets": 2,
                    "Names": {"Questions": 3, "Unknown": 1, "Forwarded": 0, "Failed": 0},
                    "Ports": {},
                }
            ],
            "Missing": [{"NodeID": WORKER_ID, "Node": "worker", "Reason": "it is down"}],
        },
    )


async def test_only_networks_of_the_cluster_have_counters(
    manager: Client, local_node: MemoryNode
) -> None:
    status, content = await manager("GET", "/stackyard/networks/bridge/counters")
    assert (status, content) == (404, {"message": "network bridge not found"})
    local_node.become_worker()
    assert (await manager("GET", "/stackyard/networks/ingress/counters"))[0] == 503
