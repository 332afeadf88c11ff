"""Plugs the measuring of resource usage into the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext
from cluster.features.usage import routes
from cluster.features.usage.leader import UsageQueries


def _on_manager(manager: ManagerContext) -> None:
    manager.add(UsageQueries(manager.store, manager.dispatcher, manager.clock, manager.new_id))


USAGE: Final = Feature(name="usage", routes=routes.ROUTES, on_manager=_on_manager)
