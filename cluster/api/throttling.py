"""Delays responses to clients that poll without a pause.

``docker stack rm`` polls the list of tasks in a loop without an interval of its own, thousands of
times a second. The response cannot change while the state is the same, so `routes.tasks` delays it
a little. A client that pauses between its polls is not delayed.
"""

from cluster.store.state import ClusterState

MIN_INTERVAL_S = 0.05
_REQUESTS_KEPT = 64


class PollThrottle:
    """Remembers when each request was last answered, and from which state."""

    def __init__(self) -> None:
        self._answered: dict[str, tuple[ClusterState, float]] = {}

    def delay_s(self, request: str, state: ClusterState, now_s: float) -> float:
        """Return how long to delay a response made from a state, in seconds, 0 for not at all.

        `request` is the same for equal requests, and `now_s` a time that never goes back.
        """
        last = self._answered.pop(request, None)
        delay = 0.0
        if last is not None and last[0] is state:
            delay = max(0.0, last[1] + MIN_INTERVAL_S - now_s)
        if len(self._answered) >= _REQUESTS_KEPT:
            del self._answered[next(iter(self._answered))]
        self._answered[request] = (state, now_s + delay)
        return delay
