"""Keeps the parts of ``/metrics`` that are costly to make, for the next scrape.

Several Prometheus servers may scrape a node, each every few seconds. The cluster's part is made
again when the state has changed, and the engine is asked at most every `ENGINE_INTERVAL_S`.
"""

import asyncio
from collections.abc import Iterable
from http import HTTPStatus
from typing import Any, Final

from cluster.api.convert.metrics import cluster_metrics
from cluster.api.local_node import StateMetrics
from cluster.engine.client import EngineClient, RunningEngine
from cluster.errors import ClusterError
from cluster.runtime.clock import Clock
from cluster.store.state import ClusterState

ENGINE_INTERVAL_S: Final = 5.0
"""``/info`` takes an engine some milliseconds, as it starts programs to learn their versions."""

ENGINE_TIMEOUT_S: Final = 3.0
"""Less than the 10 s that Prometheus waits: a hanging engine must not hide the other metrics."""


class ScrapeCache:
    """What the last scrape has found."""

    def __init__(self) -> None:
        self._state: ClusterState | None = None
        self._text = b""
        self._asking = asyncio.Lock()
        self._asked_at_s: float | None = None
        self._info: dict[str, Any] | None = None
        self._commit: tuple[RunningEngine, str] | None = None

    def cluster(self, state: ClusterState, of_features: Iterable[StateMetrics] = ()) -> bytes:
        """Return the metrics of a state."""
        if state is not self._state:
            self._text = cluster_metrics(state, of_features)
            self._state = state
        return self._text

    async def engine(self, client: EngineClient, clock: Clock) -> dict[str, Any] | None:
        """Return what the engine says of itself, as `add_engine` needs it."""
        async with self._asking:
            now_s = clock.monotonic_s()
            if self._asked_at_s is None or now_s - self._asked_at_s >= ENGINE_INTERVAL_S:
                self._info = await self._ask(client)
                self._asked_at_s = now_s
            return self._info

    async def _ask(self, client: EngineClient) -> dict[str, Any] | None:
        try:
            async with asyncio.timeout(ENGINE_TIMEOUT_S):
                answer = await client.request("GET", "/info")
                info = answer.json()
                running = await client.running()
                if self._commit is None or self._commit[0] is not running:  # once per start
                    version = await client.version()
                    self._commit = (await client.running(), str(version.get("GitCommit") or ""))
        except ClusterError, TimeoutError:
            return None
        if answer.status != HTTPStatus.OK or not isinstance(info, dict):
            return None
        return {**info, "GitCommit": self._commit[1]}
