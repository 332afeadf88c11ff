"""Logs the addresses of clients that failed to authenticate, and limits how often.

`cluster.rpc.server` and the API's TLS port report them. docs/reference/logs.md says how to
find them.
"""

from typing import Final

from cluster.runtime.clock import Clock
from cluster.runtime.log import log

INTERVAL_S: Final = 60.0
MAX_LOGGED: Final = 30


class RefusalLog:
    """Logs an address once a minute, since nodes retry, and at most 30 addresses a minute."""

    def __init__(self, clock: Clock) -> None:
        """Start with nothing logged."""
        self._clock = clock
        self._logged_at_s: dict[str, float] = {}  # by address, the oldest first

    def refused(self, address: str, reason: str) -> None:
        """Log that a client was refused, unless that would be too much."""
        now_s = self._clock.monotonic_s()
        while self._logged_at_s:
            oldest = next(iter(self._logged_at_s))
            if now_s - self._logged_at_s[oldest] < INTERVAL_S:
                break
            del self._logged_at_s[oldest]
        if address in self._logged_at_s or len(self._logged_at_s) >= MAX_LOGGED:
            return
        self._logged_at_s[address] = now_s
        log.warning("client refused", peer=address, reason=reason)
        if len(self._logged_at_s) == MAX_LOGGED:
            log.warning("more refused clients are not logged for now", addresses=MAX_LOGGED)
