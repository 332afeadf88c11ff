"""The order of an upgrade, and when a manager may restart."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.api.convert.nodes import node_json
from cluster.model.nodes.node import NETWORK_PLUGIN, EngineDescription, ManagerStatus
from stack.hosts.upgrade_order import Member, member_of, obstacle, steps
from stack.version import VERSION
from tools.support.builders import make_node


def member(name: str, role: str = "manager", trouble: str = "") -> Member:
    return Member(name, name, role, "1", trouble)


def test_managers_go_alone_with_the_leader_last_and_workers_in_batches() -> None:
    nodes = [*(member(n, "worker") for n in "abc"), member("l", "leader"), *map(member, "mn")]

    def order(*broken: str) -> list[str]:
        return ["".join(one.name for one in group) for group in steps(nodes, 2, broken)]

    assert order() == ["m", "n", "l", "ab", "c"]
    assert order("n") == ["n", "m", "l", "ab", "c"]


@pytest.mark.parametrize(
    ("managers", "down", "skipped", "may"),
    [
        (1, "", "", True),
        (2, "", "", True),
        (3, "b", "", False),
        (3, "b", "b", False),
        (4, "b", "b", False),
        (5, "b", "", False),
        (5, "b", "b", True),
        (5, "bc", "bc", False),
    ],
)
def test_a_manager_restarts_only_if_the_others_can_do_without_it(
    managers: int, down: str, skipped: str, may: bool
) -> None:
    nodes = [member(name, trouble="is down" * (name in down)) for name in "abcde"[:managers]]
    nodes.append(member("w", "worker", "is down"))
    assert obstacle(nodes, nodes[0], set(skipped)) == ("" if may else "manager b is down")


def test_a_node_is_well_if_it_is_ready_and_has_networks() -> None:
    def read(state: str, *plugins: Any) -> Member:
        node = make_node("a", state=state)
        assert node.description is not None
        description = replace(node.description, engine=EngineDescription(plugins=plugins))
        manager = ManagerStatus(raft_id=1, addr="192.0.2.1:2377")
        node = replace(node, description=description, manager_status=manager)
        shown: Any = node_json(node, is_leader=True)
        return member_of(shown)

    assert read("ready", NETWORK_PLUGIN) == Member("a", "a", "leader", VERSION, "")
    assert read("down", NETWORK_PLUGIN).trouble == "is down"
    assert "stack-netd" in read("ready").trouble
