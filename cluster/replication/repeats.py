"""Repeats the heartbeats of a quiet Raft group without gRPC, whose calls cost ten times as much.

A quiet leader sends the same heartbeat again and again. A quiet follower adds a key to its response
to that call. The leader's `member_link` then sends only the key, over a connection of
`cluster.rpc.heartbeat_connection`, and the follower's `peers` handles the heartbeat once more. For
Raft that is a message which the network has duplicated.

The follower responds only if its reply is the same as well, and otherwise closes the connection.
The leader reads the response when the next heartbeat is due, which saves it from waking up. If the
response is missing, that heartbeat is a call again. A follower that offers no key gets only calls.
"""

import asyncio
import secrets
from typing import Final, NamedTuple

from cluster.raft.messages import Heartbeat, HeartbeatReply
from cluster.replication.driver import Driver
from cluster.rpc.channel import NodeChannel
from cluster.rpc.heartbeat_connection import KEY_BYTES

REPEAT_S: Final = 10.0
"""A heartbeat is a call again after this time, so that the follower checks the certificate."""

KEY_VALID_S: Final = 1.5 * REPEAT_S
"""Longer, so that a follower does not refuse a repeat that was under way."""


class _Offer(NamedTuple):
    key: str
    heartbeat: Heartbeat
    applied: int  # the index of the state by which the caller was admitted
    until_s: float


class RepeatReceiver:
    """The follower's side: the one heartbeat that its leader may repeat."""

    def __init__(self, member: Driver) -> None:
        """Offer nothing yet."""
        self._member = member
        self._offer: _Offer | None = None

    def offer(self, heartbeat: Heartbeat) -> str:
        """Return a new key for a heartbeat that this member has just replied to."""
        key = secrets.token_hex(KEY_BYTES // 2)
        self._offer = _Offer(key, heartbeat, self._member.applied, _now_s() + KEY_VALID_S)
        return key

    def receive(self, key: str) -> Heartbeat | None:
        """Handle the heartbeat of a key again and return it; None if it has to come by a call."""
        offer = self._offer
        if offer is None or not secrets.compare_digest(key.encode(), offer.key.encode()):
            return None
        # Any later entry may have revoked the sender's certificate.
        if offer.applied != self._member.applied or _now_s() > offer.until_s:
            return None
        return offer.heartbeat if self._member.step_again(offer.heartbeat) else None


class RepeatSender:
    """The leader's side: a heartbeat that one follower has offered a key for."""

    def __init__(
        self, member: Driver, channel: NodeChannel, heartbeat: Heartbeat, key: str
    ) -> None:
        """Repeat `heartbeat` beside the calls of `channel`, whose `heartbeats` must be open."""
        self._member = member
        self._channel = channel
        self._heartbeat = heartbeat
        self._key = key
        self._until_s = _now_s() + REPEAT_S
        self._has_sent = False

    def send(self, heartbeat: Heartbeat) -> bool:
        """Send a heartbeat as a repeat if possible; after a False this sender is of no more use."""
        if heartbeat != self._heartbeat or not self._member.is_quiet:
            return False
        connection = self._channel.heartbeats
        if not connection.has_responded():
            return False
        if self._has_sent:
            reply = HeartbeatReply(sender=heartbeat.to, to=heartbeat.sender, term=heartbeat.term)
            self._member.step(reply)
        if _now_s() > self._until_s or self._channel.needs_call:
            return False
        self._has_sent = True
        return connection.send(self._key, timeout_s=REPEAT_S)


def _now_s() -> float:
    return asyncio.get_running_loop().time()
