"""Replication progress of one follower, as its leader sees it, and flow control.

This is the Raft paper's `nextIndex` and `matchIndex` (figure 2) with pipelining (Raft thesis,
section 10.2.1). The leader first *probes* a follower, one message at a time, until their logs
match. Then it *replicates*: it sends entries without waiting for replies, up to a window. A
follower that needs compacted entries gets a *snapshot*, and nothing else meanwhile.
"""

from collections import deque
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple


class SendMode(Enum):
    """What a leader currently sends to a follower."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class _Inflight(NamedTuple):
    """A message with entries to which the follower has not replied."""

    last_index: int
    size_bytes: int


@dataclass(slots=True, eq=False)
class Progress:
    """The progress of one follower."""

    next: int  # next index to send; above `match`
    max_inflight: int
    max_bytes: int
    match: int = 0  # highest index known to be durable on the follower
    mode: SendMode = SendMode.PROBE
    probe_sent: bool = False  # in PROBE, no more is sent until a reply to it or to a heartbeat
    pending_snapshot: int = 0  # in SNAPSHOT, the index of the snapshot that was sent
    recent_active: bool = False  # it has replied since the last check of the quorum
    slack: int = 0  # ticks by which its election timeout is longer because of a slow link
    in_transit: bool = False  # the transport still carries entries, so a missing reply is no loss
    _inflight: deque[_Inflight] = field(default_factory=deque)
    _inflight_bytes: int = 0
    _window: int = field(init=False)

    def __post_init__(self) -> None:
        self._window = self.max_inflight

    @property
    def is_paused(self) -> bool:
        """Whether nothing may be sent until the next reply."""
        match self.mode:
            case SendMode.PROBE:
                return self.probe_sent
            case SendMode.REPLICATE:
                return len(self._inflight) >= self._window or self._inflight_bytes >= self.max_bytes
            case SendMode.SNAPSHOT:
                return True

    @property
    def inflight_messages(self) -> int:
        """Number of messages without a reply, in REPLICATE."""
        return len(self._inflight)

    def probe(self) -> None:
        """Send one message at a time, starting after the last index known to match."""
        if self.mode is SendMode.SNAPSHOT:
            self.next = max(self.match, self.pending_snapshot) + 1
        else:
            self.next = self.match + 1
        self._enter(SendMode.PROBE)

    def replicate(self) -> None:
        """Send without waiting for replies, starting after the last index known to match."""
        self._enter(SendMode.REPLICATE)
        self.next = self.match + 1

    def wait_for_snapshot(self, index: int) -> None:
        """Send nothing until the follower has the snapshot at `index`."""
        self._enter(SendMode.SNAPSHOT)
        self.pending_snapshot = index
        self._window = self.max_inflight

    def sent(self, last_index: int, entry_count: int, size_bytes: int) -> None:
        """Record a sent message whose last entry is at `last_index`."""
        if self.mode is SendMode.REPLICATE:
            if entry_count:
                self.next = last_index + 1
                self._inflight.append(_Inflight(last_index, size_bytes))
                self._inflight_bytes += size_bytes
        else:
            self.probe_sent = True

    def accepted(self, index: int) -> bool:
        """Record that the log matches up to `index`; return whether `match` has advanced."""
        has_advanced = index > self.match
        if has_advanced:
            self.match = index
            self.probe_sent = False
            if self.mode is SendMode.REPLICATE:
                self._window = min(self._window + 1, self.max_inflight)
        self.next = max(self.next, index + 1)
        while self._inflight and self._inflight[0].last_index <= index:
            self._free_oldest()
        return has_advanced

    def rejected(self, prev_index: int, hint_index: int) -> bool:
        """Step back after a rejection; return False for an outdated one, which changes nothing.

        A rejection while replicating also closes the window to one message. It opens again by one
        with each acknowledgement, as in TCP's slow start: of a full window, a link that reorders or
        drops messages delivers only the first few in sequence, and the follower rejects the rest.

        Args:
            prev_index: the index that did not match.
            hint_index: the highest index that may match.
        """
        if self.mode is SendMode.REPLICATE:
            # The rejection is outdated: the follower has acknowledged `match` since it sent it.
            if prev_index <= self.match or hint_index < self.match:
                return False
            self.next = self.match + 1
            self._window = 1
            return True
        if self.next - 1 != prev_index:
            return False
        self.next = max(min(prev_index, hint_index + 1), self.match + 1)
        self.probe_sent = False
        return True

    def heartbeat_replied(self) -> None:
        """Allow one more message to a paused follower, as earlier ones may be lost."""
        self.recent_active = True
        if self.in_transit:
            return
        self.probe_sent = False
        if self.mode is SendMode.REPLICATE and self.is_paused:
            self._free_oldest()

    def _free_oldest(self) -> None:
        """Remove the oldest message from the window."""
        self._inflight_bytes -= self._inflight.popleft().size_bytes

    def _enter(self, mode: SendMode) -> None:
        self.mode = mode
        self.probe_sent = False
        self.pending_snapshot = 0
        self._inflight.clear()
        self._inflight_bytes = 0
