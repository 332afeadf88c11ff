"""Defines the types of timestamps, durations and bounded numbers, and the common units."""

from typing import Annotated, NamedTuple, NewType

Timestamp = NewType("Timestamp", int)
"""Nanoseconds since 1970-01-01 UTC."""

DurationNs = int
"""Nanoseconds, as the Engine API sends durations."""


class WholeNumbers(NamedTuple):
    """The range of a number, as an annotation of its type; the default is a signed 64-bit integer.

    Only the API's payloads are checked against it: stored objects must stay readable.
    """

    low: int
    high: int

    def __str__(self) -> str:
        """Return the range as an error shows it."""
        return f"{self.low} to {self.high}"


Uint32 = Annotated[int, WholeNumbers(0, 2**32 - 1)]
"""An unsigned 32-bit integer in clients of the Engine API."""

Uint64 = Annotated[int, WholeNumbers(0, 2**64 - 1)]
"""An unsigned 64-bit integer in clients of the Engine API."""

SECOND_NS = 1_000_000_000
MILLISECOND_NS = 1_000_000

KIB_BYTES = 1024
MIB_BYTES = 1024 * KIB_BYTES

MAX_PORT = 65_535

QUOTED_CHARACTERS = 80
"""How much of a client's text an error repeats: enough to recognize it, however long it is."""


def after(start: Timestamp, duration_ns: DurationNs) -> Timestamp:
    """Return the timestamp `duration_ns` after `start`."""
    return Timestamp(start + duration_ns)
