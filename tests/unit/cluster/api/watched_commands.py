"""Runs a command that waits for its deployment against a cluster in memory."""

import asyncio

from cluster.commands.deployments.rollouts import Rollouts
from cluster.store.transaction import Transaction
from stack.cli.main import run
from tests.compat.memory_node import MemoryNode
from tools.support.builders import counting_ids

TICK_S = 0.05

_new_id = counting_ids()


async def run_watched(node: MemoryNode, arguments: list[str]) -> int:
    """Return its exit code; meanwhile the store's time passes, and the leader watches rollouts."""
    command = asyncio.ensure_future(asyncio.to_thread(run, arguments))
    while not command.done():
        await node.store().update(_watch)
        await asyncio.wait([command], timeout=TICK_S)
        node.memory.clock.advance(TICK_S)
    return command.result()


def _watch(tx: Transaction) -> None:
    rollouts = Rollouts()
    for name in rollouts.all_keys(tx.state):
        tx.carry_out(rollouts.reconcile(tx.state, name, tx.now, _new_id))
