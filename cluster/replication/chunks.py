"""Splits large transfers to other managers into chunks, and reassembles them.

A chunk takes about half a second on any link. Larger ones would fill the queues of a slow link and
delay heartbeats, or cause their loss. Each chunk that arrives also shows progress, so a transfer
needs no timeout as a whole. `member_link` sends entries this way, `peers` snapshots.
"""

from typing import Final

MIN_BYTES: Final = 64 << 10
FIRST_BYTES: Final = 256 << 10
MAX_BYTES: Final = 4 << 20

SHORT_S: Final = 0.3
LONG_S: Final = 0.6
"""Chunks grow after one took less than `SHORT_S`, and shrink after one took more than `LONG_S`."""

BASE_TIMEOUT_S: Final = 10.0
MIN_BYTES_PER_S: Final = 16 << 10
"""The slowest supported link."""


def call_timeout_s(size_bytes: int, base_s: float = BASE_TIMEOUT_S) -> float:
    """Return the timeout of a call with `size_bytes` of data."""
    return base_s + size_bytes / MIN_BYTES_PER_S


class ChunkSizer:
    """Adapts the size of chunks to the link to one member."""

    def __init__(self) -> None:
        self.size_bytes = FIRST_BYTES  # size of the next chunk
        self._round_trip_s = float("inf")  # of the fastest chunk

    def record(self, size_bytes: int, took_s: float) -> None:
        """Adapt the size after a chunk was delivered."""
        self._round_trip_s = min(self._round_trip_s, took_s)
        transfer_s = took_s - self._round_trip_s
        if transfer_s > LONG_S:
            self.size_bytes = max(MIN_BYTES, self.size_bytes // 2)
        elif transfer_s < SHORT_S and size_bytes >= self.size_bytes:
            self.size_bytes = min(MAX_BYTES, self.size_bytes * 2)


class ChunkBuffer:
    """The received part of one transfer."""

    def __init__(self, transfer: object, total_bytes: int) -> None:
        """Start empty; `transfer` identifies the transfer."""
        self.transfer = transfer
        self.data = bytearray()
        self._total_bytes = total_bytes

    def add(self, offset: int, data: bytes) -> bool:
        """Append a chunk if it is the next one; return whether the transfer is complete."""
        if offset == len(self.data):
            self.data += data
        return len(self.data) >= self._total_bytes
