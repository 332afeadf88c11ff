"""Sets up the measuring of resource usage on every node."""

from contextlib import suppress
from pathlib import Path

from cluster.features.interface import NodeContext
from cluster.features.usage import convert
from cluster.features.usage.node.history_file import HistoryFile
from cluster.features.usage.node.reader import UsageReader
from cluster.features.usage.node.sampler import UsageSampler
from cluster.metrics.page import MetricsPage
from cluster.model.messages.usage import UsageOrder
from cluster.rpc import methods


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    sampler = UsageSampler(
        UsageReader(Path("/")),
        node.clock,
        node.credentials().identity.node_id,
        lambda: node.agent.tasks,
        lambda: node.executor.running(node.agent.tasks),
        lambda: node.executor.engine_directory,
    )

    async def record_history() -> None:
        await sampler.run(HistoryFile(node.directories.tasks))

    async def add_metrics(page: MetricsPage) -> None:
        with suppress(OSError):  # the kernel's counters cannot be read: the sampler logs it
            convert.add_usage(page, await sampler.counters(), node.agent.tasks)

    node.loops.append(record_history)
    node.metrics.append(add_metrics)
    node.queries.handle(UsageOrder, sampler.respond, methods.REPORT_USAGE)
