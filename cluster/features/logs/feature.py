"""Plugs the keeping and searching of logs into the core."""

from collections.abc import AsyncIterator
from typing import Final

from cluster.features.interface import Feature, ManagerContext, NodeContext
from cluster.features.logs import routes, steps
from cluster.features.logs.leader import NodeLogs
from cluster.features.logs.node.keeper import LogKeeper
from cluster.features.logs.node.search import LogSearches, Send
from stack.engine_api.log_search import FEATURE


def _on_manager(manager: ManagerContext) -> None:
    manager.add(NodeLogs(manager.requests))


def _on_node(node: NodeContext) -> None:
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
    node.capabilities.append(FEATURE)


LOGS: Final = Feature(name="logs", routes=routes.ROUTES, on_manager=_on_manager, on_node=_on_node)
