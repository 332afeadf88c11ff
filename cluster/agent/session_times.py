"""Defines the timeouts and pauses of a node's `session` with the leader."""

import msgspec

from cluster.errors import ClusterError
from cluster.rpc.error_status import NotConnected

UNREACHED_SHARE = 0.25  # of the longest pause, if no manager was reached


class SessionTimes(msgspec.Struct, frozen=True, kw_only=True):
    """How long a session waits for what, and how often it logs that it cannot be opened."""

    min_pause_s: float = 0.1
    max_pause_s: float = 2.0
    stable_after_s: float = 5.0  # a session that lasted this long resets the pauses
    first_response_s: float = 4.0
    max_first_response_s: float = 32.0
    status_timeout_s: float = 10.0
    heartbeat_timeout_s: float = 2.0
    goodbye_timeout_s: float = 2.0
    describe_every_s: float = 60.0  # for changes without an event, such as a full disk
    engine_timeout_s: float = 5.0  # the session ends if the engine cannot be reached for longer
    engine_retry_s: float = 0.5
    outage_after_s: float = 10.0  # of an engine; the managers have missed heartbeats by then
    outage_timeout_s: float = 2.0
    shown_after_s: float = 10.0  # after so long without a session, users see a warning
    logged_failures: int = 10  # one in this many failures with the same reason is logged

    def pause_limit_s(self, error: ClusterError, timeout_s: float) -> float:
        """Return the longest pause before the next attempt.

        It is shorter if no manager was reached: the attempt costs the managers nothing, and a node
        should get its assignments soon after its connection is restored.

        Args:
            error: why there is no session.
            timeout_s: the timeout for responses.
        """
        limit_s = max(self.max_pause_s, timeout_s)
        return limit_s * UNREACHED_SHARE if isinstance(error, NotConnected) else limit_s


USUAL_TIMES = SessionTimes()
