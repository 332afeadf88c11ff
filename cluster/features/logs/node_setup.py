"""Sets up the keeping and searching of logs on every node."""

from collections.abc import AsyncIterator

from cluster.features.interface import NodeContext
from cluster.features.logs import steps
from cluster.features.logs.node.keeper import LogKeeper
from cluster.features.logs.node.search import LogSearches, Send


def set_up(node: NodeContext) -> None:
    """Add the feature to a node that starts."""
    keeper = LogKeeper(node)
    searches = LogSearches(node.engine, keeper)

    async def carry_out(
        step: steps.SearchLogs | steps.PruneLogs, _: AsyncIterator[bytes], send: Send
    ) -> None:
        match step:
            case steps.SearchLogs():
                await searches.search(step, send)
            case steps.PruneLogs():
                await keeper.prune_now(step.retention)

    node.engine.before_removal.append(keeper.keep)
    node.on_message.append(lambda message: keeper.follow(message.log_retention))
    node.steps.append((steps.KINDS, carry_out))
    node.loops.append(keeper.run)
