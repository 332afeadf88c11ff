"""Runs a real manager in a process of its own."""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp

from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.membership_files import write_member
from cluster.daemon.membership.state_dir import StateDir
from tools.support.certificates import TestAuthority
from tools.support.new_cluster import new_cluster

HOST = "127.0.0.1"
FILES = 200


@asynccontextmanager
async def manager(
    directory: Path, node_port: int, api_port: int, files: int = FILES
) -> AsyncIterator[asyncio.subprocess.Process]:
    """Run `stackd` as the manager of a cluster of its own, without an engine."""
    authority = TestAuthority()
    server = authority.fill(directory / "server", address=HOST)
    authority.fill(directory / "client")
    state_dir = StateDir(directory / "state")
    with state_dir.lock():
        write_member(state_dir, NodeLock(state_dir.root), *new_cluster(node_port))
    options = {
        "state-dir": state_dir.root,
        "socket": directory / "s.sock",
        "run-dir": directory / "run",
        "engine": f"unix://{directory}/none.sock",
        "network-socket": directory / "netd.sock",
        "host": f"tcp://{HOST}:{api_port}",
        "tlscacert": server / "ca.pem",
        "tlscert": server / "cert.pem",
        "tlskey": server / "key.pem",
    }
    command = [sys.executable, "-m", "cluster.daemon.main", "--accept-tokens"]
    command += [f"--{name}={value}" for name, value in options.items()]
    process = await asyncio.create_subprocess_exec(
        "sh", "-c", f'ulimit -n {files} && exec "$@"', "sh", *command
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.terminate()
        await process.wait()


async def status_of(url: str, connector: aiohttp.BaseConnector, path: str) -> int:
    """Ask on a new connection until there is an answer, and return its status."""
    async with connector, aiohttp.ClientSession(connector=connector) as session:
        while True:
            with contextlib.suppress(aiohttp.ClientError, TimeoutError):
                limit = aiohttp.ClientTimeout(total=20)
                async with session.get(f"{url}{path}", timeout=limit) as response:
                    return response.status
            await asyncio.sleep(0.1)
