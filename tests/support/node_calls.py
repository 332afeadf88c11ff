"""Calls every method between nodes with a given certificate, and prints those that are allowed.

`allowed_methods` runs it as a program on a host of a lab. The caller is checked before the request,
so one that no method can read shows whether it is authorized, and has no effect.
"""

import asyncio
import json
import subprocess
import sys
from typing import Any

import msgspec

from cluster.ca.credentials import NodeCredentials
from cluster.errors import ClusterError, InvalidArgument
from cluster.rpc.channel import NodeChannel
from cluster.rpc.methods import ALL_METHODS
from tools.lab.cluster import MANAGER, Cluster
from tools.lab.host import ROOT

UNREADABLE: Any = "no structure"


def allowed_methods(cluster: Cluster, host: int, who: NodeCredentials) -> frozenset[str]:
    """The methods that the manager accepts from these credentials, called on a host."""
    command = (sys.executable, "-m", __name__, f"{cluster.address(MANAGER)}:2377")
    done = subprocess.run(
        cluster.lab.argv_in(host, "env", f"PYTHONPATH={ROOT}", *command),
        input=msgspec.json.encode(who), stdout=subprocess.PIPE, check=True, timeout=120,
    )  # fmt: skip
    return frozenset(json.loads(done.stdout))


async def _allowed(addr: str, who: NodeCredentials) -> list[str]:
    found = []
    async with NodeChannel(addr, who) as channel:
        for method in ALL_METHODS:
            try:
                if method.is_streaming:
                    async for _ in channel.stream(method, UNREADABLE):
                        break
                else:
                    await channel.call(method, UNREADABLE, timeout_s=30)
            except InvalidArgument:
                found.append(method.name)
            except ClusterError as error:
                print(f"{method.name}: {type(error).__name__}: {error}", file=sys.stderr)
    return found


if __name__ == "__main__":
    given = msgspec.json.decode(sys.stdin.buffer.read(), type=NodeCredentials)
    print(json.dumps(asyncio.run(_allowed(sys.argv[1], given))))
