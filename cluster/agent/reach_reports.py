"""Tells the leader which paths to other nodes do not work, as ``stack-netd`` finds them."""

import asyncio
from typing import Final, NoReturn

from cluster.agent.session import Session
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import ClusterError
from cluster.model.networks.reach import Reach
from cluster.model.nodes.node import Node
from cluster.rpc import methods
from cluster.runtime.log import log

_REPORT_TIMEOUT_S: Final = 5.0
_PAUSE_S: Final = 2.0  # between two attempts, which also limits how often the managers store one


class ReachReports:
    """Keeps the reach that the managers have of this node equal to that of ``stack-netd``."""

    def __init__(self, session: Session, process: NetworkProcessClient) -> None:
        self._session = session
        self._process = process
        self._stored = Reach()

    def follow(self, node: Node) -> None:
        """Take this node as the managers have stored it."""
        self._stored = node.reach

    async def run(self) -> NoReturn:
        """Report each difference until cancelled."""
        while True:
            await asyncio.sleep(_PAUSE_S)
            try:
                reach = await self._process.next_reach(self._stored)
                if reach != self._stored:
                    await self._session.call(
                        methods.REPORT_REACH, reach, timeout_s=_REPORT_TIMEOUT_S
                    )
            except ClusterError as error:  # the session and the networks log their own failures
                log.debug("cannot report the paths to other nodes", error=str(error))
