"""Limits how much data a deploy token may send to fill new volumes.

`control` asks before each job and each chunk. Bytes count as they arrive, whatever size a client
has announced, and also if the fill then fails. The leader keeps the count in memory, so a new
leader starts from zero.
"""

from dataclasses import dataclass
from typing import Final

from cluster.errors import InvalidArgument, PermissionDenied, Unavailable
from cluster.model.ids import TokenId
from cluster.model.token import DeployToken
from cluster.runtime.clock import Clock
from stack.engine_api.wording import format_size

MOST_BYTES: Final = 10 * 10**9
PERIOD_S: Final = 24 * 3600.0
"""A token may send so much within this time from its first byte."""

MOST_JOBS: Final = 4
MOST_CHUNK_BYTES: Final = 4 << 20
KEPT_CHUNKS: Final = 2
"""Each running job keeps so many chunks in the leader's memory."""


@dataclass
class _Sent:
    since_s: float
    size_bytes: int = 0


class FillQuotas:
    """What each token has sent lately."""

    def __init__(self, clock: Clock) -> None:
        """Start without any bytes."""
        self._clock = clock
        self._sent: dict[TokenId, _Sent] = {}

    def check_job(self, token: DeployToken, size_bytes: int, running_jobs: int) -> None:
        """Check that a token may begin a fill, by the size that it announces.

        Raises:
            PermissionDenied: that is more than it has left.
            Unavailable: it has too many jobs.
        """
        self._check_size(token, size_bytes)
        if running_jobs >= MOST_JOBS:
            raise Unavailable(
                f"deploy token {token.name} is filling {running_jobs} volumes already",
                "try again when one has ended",
            )

    def charge(self, token: DeployToken, size_bytes: int) -> None:
        """Count a chunk that has arrived against the token's quota.

        Raises:
            InvalidArgument: it is too large for one request.
            PermissionDenied: it is more than the token has left.
        """
        if size_bytes > MOST_CHUNK_BYTES:
            raise InvalidArgument(
                f"a deploy token may send {MOST_CHUNK_BYTES} bytes of a volume in one request, and"
                f" this one has {size_bytes}"
            )
        self._check_size(token, size_bytes)
        self._sent.setdefault(token.id, _Sent(self._clock.monotonic_s())).size_bytes += size_bytes

    def _check_size(self, token: DeployToken, size_bytes: int) -> None:
        """Forget expired periods, and check that a token may send `size_bytes` more."""
        oldest_s = self._clock.monotonic_s() - PERIOD_S
        self._sent = {key: sent for key, sent in self._sent.items() if sent.since_s > oldest_s}
        sent_bytes = self._sent[token.id].size_bytes if token.id in self._sent else 0
        if sent_bytes + size_bytes > MOST_BYTES:
            raise PermissionDenied(
                f"deploy token {token.name} may fill volumes with {format_size(MOST_BYTES)} a day,"
                f" and this would make it {format_size(sent_bytes + size_bytes)}",
                "ask an administrator to deploy it once",
            )
