from typing import Any

import msgspec

from cluster.api.convert.nodes import node_json
from cluster.api.payloads.decoding import convert_tree
from cluster.model.ids import NodeId
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import ManagerStatus, Node, NodeDescription, NodeSpec, NodeStatus
from tests.unit.cluster.api.golden_files import as_json, golden, meta


def _stored(shown: dict[str, Any]) -> Node:
    return Node(
        id=NodeId(shown["ID"]),
        meta=meta(shown),
        spec=convert_tree(shown["Spec"], NodeSpec),
        role=shown["Spec"]["Role"],
        description=convert_tree(shown["Description"], NodeDescription),
        status=NodeStatus(state=shown["Status"]["State"], addr=shown["Status"]["Addr"]),
        manager_status=ManagerStatus(raft_id=1, addr=shown["ManagerStatus"]["Addr"]),
    )


def test_managers_look_as_recorded() -> None:
    for shown in golden("node-list-2managers"):
        is_leader = shown["ManagerStatus"].get("Leader", False)
        assert as_json(node_json(_stored(shown), is_leader=is_leader)) == shown


def test_a_manager_that_is_down_is_unreachable() -> None:
    node = _stored(golden("node-list-2managers")[0])
    node = msgspec.structs.replace(node, status=NodeStatus(state="down", message="late"))
    shown = node_json(node, is_leader=False)
    assert shown["Status"] == {"State": "down", "Message": "late"}
    assert shown["ManagerStatus"]["Reachability"] == "unreachable"


def test_a_lagging_manager_is_unreachable_and_shows_its_lag() -> None:
    node = _stored(golden("node-list-2managers")[0])
    lag = ManagerLag(raft_id=1, entries=1, size_bytes=2_700_000, seconds=14)
    shown = node_json(node, is_leader=False, lag=lag)
    assert shown["Status"]["State"] == "ready"
    assert shown["Status"]["Message"] == "14 s behind the leader: 1 entry (2.7 MB) is missing"
    assert shown["ManagerStatus"]["Reachability"] == "unreachable"


def test_a_new_worker_has_an_empty_description() -> None:
    shown = node_json(
        Node(id=NodeId("n"), meta=meta(golden("node-list-2managers")[0])), is_leader=False
    )
    assert shown["Description"] == {}
    assert "ManagerStatus" not in shown
