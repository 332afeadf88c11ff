"""Sets up previews on every node."""

from functools import partial

from cluster.features.interface import NodeContext
from cluster.features.previews import steps
from cluster.features.previews.node import find_remains


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    node.steps.append((steps.KINDS, partial(find_remains, node.engine)))
