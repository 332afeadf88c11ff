"""Remembers on a manager which stacks depend on each node; `rules.node_loss` finds them.

That takes one trial for each node, some seconds in all with 100 nodes and 5,000 tasks, and every
open dashboard asks again and again. So they share the results, which are kept the longer the more
tasks the cluster has. Each node's result is kept by itself: a request that is cancelled halfway
leaves less to do for the next.
"""

from functools import partial
from typing import Final, NamedTuple

from cluster.features.backups.rules.node_loss import Dependence, LossForecast, uncertainty
from cluster.model.ids import NodeId
from cluster.model.units import Timestamp
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.store.state import ClusterState

KEPT_S_A_TASK: Final = 0.03
"""A trial takes about a millisecond a task, so this limits all trials to a twentieth of a core."""

LONGEST_KEPT_S: Final = 300.0


class _Result(NamedTuple):
    dependences: list[Dependence]
    at: Timestamp
    monotonic_s: float
    is_certain: bool  # all nodes had registered


class RecentDependences:
    """The last result for each node."""

    def __init__(self) -> None:
        self._results: dict[NodeId, _Result] = {}

    async def find(self, state: ClusterState, clock: Clock) -> tuple[list[Dependence], Timestamp]:
        """Return the dependences on all nodes that are not down, and the time of the oldest."""
        now = clock.now()
        kept_s = min(LONGEST_KEPT_S, KEPT_S_A_TASK * len(state.tasks))
        is_certain = not uncertainty(state)
        nodes = [node for node in state.nodes if node.status.state != "down"]
        forecast: LossForecast | None = None
        results: list[_Result] = []
        for node in nodes:  # one computation each, as that of a token is limited
            result = self._results.get(node.id)
            if (
                result is None
                or clock.monotonic_s() - result.monotonic_s >= kept_s
                or (is_certain and not result.is_certain)
            ):
                forecast = forecast or await compute(partial(LossForecast, state, now))
                found = await compute(partial(forecast.dependences, node))
                result = _Result(found, now, clock.monotonic_s(), is_certain)
                self._results[node.id] = result
            results.append(result)
        for node_id in self._results.keys() - {node.id for node in nodes}:
            del self._results[node_id]
        dependences = [one for result in results for one in result.dependences]
        return dependences, min((result.at for result in results), default=now)
