"""A node that can run tasks in cluster networks."""

from msgspec.structs import replace

from cluster.model.nodes.node import NETWORK_PLUGIN, Node
from tools.support.builders import make_node


def node(name: str) -> Node:
    made = make_node(name)
    assert made.description is not None
    engine = replace(made.description.engine, plugins=(NETWORK_PLUGIN,))
    return replace(made, description=replace(made.description, engine=engine))
