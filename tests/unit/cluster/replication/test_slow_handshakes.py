"""Managers elect a leader also if opening a connection takes long, as on overloaded hosts."""

import asyncio
from pathlib import Path

from tests.support.slow_link import SlowLink
from tests.unit.cluster.replication.cluster_in_one_process import create
from tests.unit.cluster.replication.managers_over_links import managers_over

HANDSHAKE_S = 4.5
"""Longer than a call to a member may take, and than other channels wait for a connection."""


class SlowHandshakes(SlowLink):
    """A fast link to a manager that reads the first bytes of each connection late."""

    def __init__(self) -> None:
        super().__init__(rate_bytes_s=1e9, delay_s=0.0)

    async def _carry(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, is_there: bool
    ) -> None:
        if is_there:
            await asyncio.sleep(HANDSHAKE_S)
        await super()._carry(reader, writer, is_there=is_there)


async def test_managers_with_slow_handshakes_elect_a_leader(tmp_path: Path) -> None:
    async with managers_over(tmp_path, {n: SlowHandshakes() for n in (1, 2, 3)}) as managers:
        leader = await managers.leader()
        await leader.update(create("a"))
