"""Plugs one-off tasks into the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.run import routes, rules
from cluster.features.run.leader import RunLeases
from cluster.model.task import ONE_OFF, RUN_OPTIONS


def _on_manager(manager: ManagerContext) -> None:
    manager.duties.append(manager.add(RunLeases(manager.store, manager.clock)).run)


def _on_node(node: NodeContext) -> None:
    node.capabilities.append(RUN_OPTIONS)
    if "exec" not in node.forbidden:
        node.capabilities.append(ONE_OFF)


RUN: Final = Feature(
    name="run",
    routes=routes.ROUTES,
    on_restore=lambda tx, _: rules.end_runs(tx, tx.state.tasks.ids("one-off", "")),
    on_manager=_on_manager,
    on_node=_on_node,
)
