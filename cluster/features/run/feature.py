"""Plugs one-off tasks into the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext
from cluster.features.run import routes, rules
from cluster.features.run.leader import RunLeases


def _on_manager(manager: ManagerContext) -> None:
    manager.duties.append(manager.add(RunLeases(manager.store, manager.clock)).run)


RUN: Final = Feature(
    name="run",
    routes=routes.ROUTES,
    on_restore=lambda tx, _: rules.end_runs(tx, tx.state.tasks.ids("one-off", "")),
    on_manager=_on_manager,
)
