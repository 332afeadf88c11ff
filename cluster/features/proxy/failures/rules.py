"""Decides from counts of recent requests whether a route fails; pure.

Bots call broken paths all day, and on a quiet site they are the majority. So a route fails only if
most of its requests do, and these include its front page or many different paths.
"""

import hashlib
from collections.abc import Sequence
from typing import Final

import msgspec

MIN_REQUESTS: Final = 10
"""Fewer requests prove nothing."""

MANY_PATHS: Final = 10
"""So many failing paths are more than a few bad ones, and no more are remembered."""

_SERVER_ERROR: Final = 500
_DIGEST_CHARS: Final = 8  # as Caddy's filter "hash" writes it


class RequestCounts(msgspec.Struct):
    """The requests to one route within a period; `paths` has digests of some that failed."""

    total: int = 0
    failed: int = 0
    paths: set[str] = set()

    def count(self, status: int, path: str) -> None:
        """Add a request."""
        self.total += 1
        if status >= _SERVER_ERROR:
            self.failed += 1
            if len(self.paths) < MANY_PATHS:
                self.paths.add(path)

    def add(self, other: RequestCounts) -> None:
        """Add the requests of another period or proxy."""
        self.total += other.total
        self.failed += other.failed
        self.paths |= other.paths


def mostly_fails(route_path: str, periods: Sequence[RequestCounts]) -> bool:
    """Judge by the last periods that have enough requests together; the newest comes last."""
    recent = RequestCounts()
    for period in reversed(periods):
        recent.add(period)
        if recent.total >= MIN_REQUESTS:
            front_pages = {digest_of(route_path), digest_of(f"{route_path}/")}
            is_broad = len(recent.paths) >= MANY_PATHS or bool(front_pages & recent.paths)
            return is_broad and 2 * recent.failed > recent.total
    return False


def digest_of(path: str) -> str:
    """Return what the sample has in place of a request's path."""
    return hashlib.sha256(path.encode()).hexdigest()[:_DIGEST_CHARS]
