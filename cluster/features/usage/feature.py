"""Plugs the measuring of resource usage into the core."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.usage import convert, routes
from cluster.features.usage.leader import UsageQueries
from cluster.features.usage.node.reader import UsageReader
from cluster.features.usage.node.sampler import UsageSampler
from cluster.metrics.page import MetricsPage
from cluster.model.usage import FEATURE, UsageOrder
from cluster.rpc import methods


def _on_manager(manager: ManagerContext) -> None:
    manager.add(UsageQueries(manager.store, manager.dispatcher, manager.clock, manager.new_id))


def _on_node(node: NodeContext) -> None:
    sampler = UsageSampler(
        UsageReader(Path("/")),
        node.clock,
        node.credentials().identity.node_id,
        lambda: node.agent.tasks,
        lambda: node.executor.running(node.agent.tasks),
        lambda: node.executor.engine_directory,
    )

    async def add_metrics(page: MetricsPage) -> None:
        with suppress(OSError):  # the kernel's counters cannot be read: the sampler logs it
            convert.add_usage(page, await sampler.counters(), node.agent.tasks)

    node.capabilities.append(FEATURE)
    node.loops.append(sampler.run)
    node.metrics.append(add_metrics)
    node.queries.handle(UsageOrder, sampler.respond, methods.REPORT_USAGE)


USAGE: Final = Feature(name="usage", routes=routes.ROUTES, on_manager=_on_manager, on_node=_on_node)
