"""Sends heartbeats to the manager, and finds out whether it is down or only busy."""

from collections.abc import Awaitable, Callable
from typing import Final

from cluster.rpc.error_status import DeadlineExceeded

ATTEMPTS: Final = 2
"""Heartbeats that a manager may miss while its host can be reached.

Together they take as long as the manager itself waits for a node. A manager that was busy for some
seconds would be busier still if all nodes disconnected and requested their full state again.
"""

CALL_EVERY: Final = 30
"""One in so many heartbeats is a call, with which the manager checks the node's certificate."""


class HeartbeatTurns:
    """Decides which heartbeats of a session are calls.

    The others take a tenth of the time (`cluster.rpc.heartbeat_connection`), and do not wait behind
    the calls of other nodes. So the first is no call, nor is the one after a call that was late.
    After one of them has failed, all are calls for a while.
    """

    def __init__(self) -> None:
        self._skips = CALL_EVERY - 1  # how many may follow without a call
        self._calls = 0  # how many must follow as calls

    def may_skip_call(self) -> bool:
        """Return whether to try the next one without a call."""
        if self._calls or not self._skips:
            return False
        self._calls = CALL_EVERY  # unless it succeeds
        return True

    def skipped_call(self) -> None:
        """Record that it succeeded without a call."""
        self._skips -= 1
        self._calls = 0

    def called(self, *, is_late: bool = False) -> None:
        """Record that a call succeeded, or got no response in time."""
        self._calls = 0 if is_late else max(0, self._calls - 1)
        self._skips = 0 if self._calls else CALL_EVERY - 1


async def send_heartbeat(
    beat: Callable[[], Awaitable[int]], reach: Callable[[], Awaitable[None]]
) -> int:
    """Send a heartbeat and return the nanoseconds until the next.

    Args:
        beat: sends one, and returns the manager's response.
        reach: returns if the manager's host can be reached, however busy it is.

    Raises:
        ClusterError: the session has ended, or the manager cannot be reached.
    """
    for _ in range(ATTEMPTS - 1):
        try:
            return await beat()
        except DeadlineExceeded:
            await reach()
    return await beat()
