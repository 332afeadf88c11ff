"""Sets up one-off tasks on every node."""

from cluster.features.interface import NodeContext
from cluster.model.tasks.task import ONE_OFF


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    if "exec" not in node.forbidden:
        node.capabilities.append(ONE_OFF)
