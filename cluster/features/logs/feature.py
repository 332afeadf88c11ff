"""Plugs the keeping and searching of logs into the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext
from cluster.features.logs import routes
from cluster.features.logs.leader import NodeLogs


def _on_manager(manager: ManagerContext) -> None:
    manager.add(NodeLogs(manager.requests))


LOGS: Final = Feature(name="logs", routes=routes.ROUTES, on_manager=_on_manager)
