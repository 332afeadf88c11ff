"""Answers the DNS queries of containers in place of `stack-netd`, while an upgrade restarts it.

`cluster.daemon.install.services` calls it. Without a listener a query is refused, and the lookup
fails. The stand-in is a second `dns_server` with the stored view, which cannot change while
`stack-netd` is down. Its sockets share their addresses with those of the old and the new process,
so one of the three listens, however long the restart takes.
"""

import asyncio
import contextlib
import random
from collections.abc import Callable
from pathlib import Path

from cluster.errors import FatalStorageError
from cluster.model.networks.network_view import NodeView
from cluster.network import stored_state
from cluster.network.names.dns_server import DnsServer
from cluster.runtime.task_group import TaskGroup


async def answer_names_during(restart: Callable[[], None], state_dir: Path) -> None:
    """Run `restart` in a thread, and answer from the state directory of `stack-netd` meanwhile."""
    view = NodeView(own_index=0, own_address="")
    with contextlib.suppress(FatalStorageError):  # the new process reports it
        view = stored_state.load(state_dir).view or view
    async with TaskGroup() as tasks:
        with contextlib.closing(DnsServer(tasks, random.SystemRandom())) as dns:
            await dns.update(view)
            restarted = asyncio.get_running_loop().run_in_executor(None, restart)
            await asyncio.wait([restarted])
    restarted.result()
