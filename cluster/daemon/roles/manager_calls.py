"""Calls the managers outside a session, as `member` and `node_certificate` need to."""

import random
from collections.abc import Sequence

from cluster.daemon.roles.worker_role import WorkerRole
from cluster.errors import ClusterError, Unavailable
from cluster.rpc.error_status import LeaderRedirect
from cluster.rpc.methods import Method


class ManagerCalls:
    """Single calls to the managers, with the node's certificate."""

    def __init__(self, worker: WorkerRole, seeds: Sequence[str], rng: random.Random) -> None:
        """`seeds` are the stored addresses, which are tried after those that the worker knows."""
        self._worker = worker
        self._seeds = seeds
        self._rng = rng

    async def ask_leader[Request, Response](
        self, method: Method[Request, Response], request: Request, *, timeout_s: float
    ) -> Response:
        """Call one manager after the other; one that does not lead returns the leader's address."""
        known = [manager.addr for manager in self._worker.agent.managers]
        asked: list[str] = []
        failure: ClusterError = Unavailable("no manager is known")
        waiting = [*self._rng.sample(known, len(known)), *self._seeds]
        while waiting:
            addr = waiting.pop(0)
            if addr in asked:
                continue
            asked.append(addr)
            try:
                return await self.ask(addr, method, request, timeout_s)
            except Unavailable as error:
                failure = error
                if isinstance(error, LeaderRedirect) and error.leader_addr:
                    waiting.insert(0, error.leader_addr)
        raise failure

    async def ask[Request, Response](
        self, addr: str, method: Method[Request, Response], request: Request, timeout_s: float
    ) -> Response:
        """Call the manager at one address."""
        async with self._worker.connect(addr) as channel:
            return await channel.call(method, request, timeout_s=timeout_s)
