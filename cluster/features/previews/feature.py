"""Plugs previews into the core."""

from typing import Final

from cluster.features.interface import Feature, NodeContext
from cluster.features.previews import routes
from stack.engine_api.previews import FEATURE


def _on_node(node: NodeContext) -> None:
    node.capabilities.append(FEATURE)


PREVIEWS: Final = Feature(name="previews", routes=routes.ROUTES, on_node=_on_node)
