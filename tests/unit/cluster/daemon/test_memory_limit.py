"""A deploy token cannot exhaust the memory of a real manager."""

import re
from pathlib import Path

import aiohttp
import pytest

from tests.unit.cluster.daemon.manager_process import HOST, manager, status_of
from tools.support.free_port import free_port
from tools.workloads.token_flood import Flood

MOST_MIB = 256
"""With the memory of its files, as the kernel counts the most that a process ever had."""


@pytest.mark.slow
@pytest.mark.timeout(900)
async def test_requests_of_a_deploy_token_do_not_fill_the_memory_of_a_manager(
    tmp_path: Path,
) -> None:
    """`scripts/soak memory` does more, for longer."""
    node_port, api_port = free_port(), free_port()
    own = str(tmp_path / "s.sock")
    async with manager(tmp_path, node_port, api_port, files=1000) as process:
        assert await status_of("http://d", aiohttp.UnixConnector(own), "/nodes") == 200
        async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(own)) as session:
            wanted = {"Name": "ci", "Stacks": ["shop"]}
            async with session.post("http://d/stackyard/tokens/create", json=wanted) as made:
                token = (await made.json())["Token"]
        flood = Flood(HOST, api_port, tmp_path / "client/ca.pem", token, seed=1)
        flood.hold_s = 2.0
        flood.repeat_s = 300.0  # the quota ends the files, however busy the machine is
        for step in ("held bodies", "files", "unread lists"):
            await flood.run(step)
            assert await status_of("http://d", aiohttp.UnixConnector(own), "/nodes") == 200
        assert flood.answers["files", 201] > 20
        assert process.returncode is None
        status = Path(f"/proc/{process.pid}/status").read_text()
        found = re.search(r"VmHWM:\s+(\d+) kB", status)
        assert found is not None
        assert int(found[1]) >> 10 < MOST_MIB
