"""Limits failed attempts to authenticate for each address, so that they cost the server little.

`cluster.rpc.join_server` uses it for join tokens, and `cluster.api.callers.authentication` for
deploy tokens.
"""

from collections import deque
from typing import Final

FAILURES: Final = 10
WINDOW_S: Final = 60.0

_MAX_ADDRESSES: Final = 1024


class AttemptLimit:
    """Allows an address 10 failures a minute; a success resets the count.

    It only limits load. The secret in a token has 128 bits and cannot be guessed at any rate.
    """

    def __init__(self) -> None:
        self._failures: dict[str, deque[float]] = {}

    def wait_s(self, address: str, now_s: float) -> float:
        """Return how long the address must wait before its next attempt, 0 if it may try now."""
        failures = self._failures.get(address)
        if failures is None or len(failures) < FAILURES:
            return 0.0
        return max(0.0, failures[0] + WINDOW_S - now_s)

    def failed(self, address: str, now_s: float) -> None:
        """Count a failure."""
        # moved to the end: the address that failed longest ago is removed first
        failures = self._failures.pop(address, None) or deque(maxlen=FAILURES)
        failures.append(now_s)
        self._failures[address] = failures
        if len(self._failures) > _MAX_ADDRESSES:
            del self._failures[next(iter(self._failures))]

    def succeeded(self, address: str) -> None:
        """Reset the failures of the address."""
        self._failures.pop(address, None)
