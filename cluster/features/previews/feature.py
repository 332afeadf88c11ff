"""Plugs previews into the core; their removal builds on volumes, the registry, logs and proxy."""

from functools import partial
from typing import Final

from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.previews import routes, rules, steps
from cluster.features.previews.admission import ADMISSION
from cluster.features.previews.leader import PreviewRemover
from cluster.features.previews.node import find_remains
from stack.engine_api.previews import FEATURE


def _on_manager(manager: ManagerContext) -> None:
    remover = PreviewRemover(manager)
    manager.duties += remover.expire, remover.remove


def _on_node(node: NodeContext) -> None:
    node.steps.append((steps.KINDS, partial(find_remains, node.engine)))
    node.capabilities.append(FEATURE)


PREVIEWS: Final = Feature(
    name="previews",
    routes=routes.ROUTES,
    admission=ADMISSION,
    on_restore=lambda tx, _: rules.end_restored(tx),
    on_manager=_on_manager,
    on_node=_on_node,
)
