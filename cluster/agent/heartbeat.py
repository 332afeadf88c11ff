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

    A call is a gRPC request. The other heartbeats use a plain connection
    (`cluster.rpc.heartbeat_connection`): they take a tenth of the time, and do not wait behind the
    calls of other nodes. So the first heartbeat is not a call, nor is the one after a late call.
    After a heartbeat on the plain connection has failed, all are calls for a while.
    """

    def __init__(self) -> None:
        self._skips_left = CALL_EVERY - 1  # how many may follow without a call
        self._calls_due = 0  # how many must follow as calls

    def may_skip_call(self) -> bool:
        """Return whether to try the next heartbeat without a call.

        After True the attempt counts as failed, until `skipped_call` records its success.
        """
        if self._calls_due or not self._skips_left:
            return False
        self._calls_due = CALL_EVERY  # unless it succeeds
        return True

    def skipped_call(self) -> None:
        """Record that it succeeded without a call."""
        self._skips_left -= 1
        self._calls_due = 0

    def called(self, *, is_late: bool = False) -> None:
        """Record that a call succeeded, or got no response in time."""
        self._calls_due = 0 if is_late else max(0, self._calls_due - 1)
        self._skips_left = 0 if self._calls_due else CALL_EVERY - 1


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
