"""Plugs the measuring of resource usage into the core."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext
from cluster.features.usage import routes
from cluster.features.usage.leader import UsageQueries
from cluster.features.usage.memory_watch import MemoryWatch


def _on_manager(manager: ManagerContext) -> None:
    queries = UsageQueries(manager.store, manager.dispatcher, manager.clock, manager.new_id)
    watch = MemoryWatch(manager.add(queries), manager.clock)
    manager.duties.append(watch.run)
    manager.findings.append(watch.findings)
    manager.usage_samples.provide(watch.samples)


USAGE: Final = Feature(name="usage", routes=routes.ROUTES, on_manager=_on_manager)
