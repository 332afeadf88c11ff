from msgspec.structs import replace

from cluster.model.nodes.constraint import parse
from cluster.model.nodes.node import NodeStatus
from tools.support.builders import make_node


def test_a_node_has_the_address_that_it_advertises() -> None:
    node = replace(make_node("n1"), status=NodeStatus(state="ready", addr="10.1.0.5"))
    assert replace(node, manager_addr="").address == "10.1.0.5"
    apart = replace(node, manager_addr="203.0.113.5:2377")
    assert apart.address == "203.0.113.5"
    assert replace(node, manager_addr="[fd00::1]:2377").address == "fd00::1"
    assert parse("node.ip == 203.0.113.0/24").matches(apart)
