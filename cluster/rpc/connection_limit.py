"""Limits how many unauthenticated connections a server has, and how long each may take.

`cluster.rpc.multiplexer` and the API's TLS port admit every connection here first. Anyone who
reaches a port can open connections and send nothing, or half a message; other clients must still
get in. An unauthenticated client therefore has 10 s for each message, and where there is no room a
slow client is disconnected in favour of a new one. A client that has authenticated is released:
it may be idle for as long as it likes.

Memory is limited in the same way. A client that makes the server keep more than a few KiB is
*charged* for it, and if the charges of a server add up to too much, the oldest are disconnected.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Callable
from typing import Final

from cluster.model.units import KIB_BYTES, MIB_BYTES
from cluster.runtime.log import log
from cluster.system.open_files import file_limit

_FILES_PER_CLIENT: Final = 8  # so unauthenticated clients get an eighth of the limit of open files

CLIENT_TIMEOUT_S: Final = 10.0
"""How long a client may take to send its next message."""

SERVER_TIMEOUT_S: Final = 20.0
"""How long the server may take to receive and handle a message; nodes time out after that."""

FREE_BYTES: Final = 4 * KIB_BYTES
"""A message of this size is not charged. The first messages of nearly all clients are shorter."""

MAX_CHARGED_BYTES: Final = 16 * MIB_BYTES
"""The charges of all clients of one server. A manager with 256 MiB can spare that on each port."""

STALLED_HANDSHAKE_BYTES: Final = 256 * KIB_BYTES
"""The charge for a TLS handshake that waits in the middle of a message. OpenSSL reserves the size
that a message announces, which may be 128 KiB, and a third more."""

_SLOW_S: Final = 1.0
_SLOW_WITH_MESSAGE_S: Final = 5.0
"""After this long a client may be disconnected to make room. One that has sent something gets more
time, since the server may be the slow side."""

_STALL_S: Final = 1.0
"""A timer that fires later than this was held up by the process itself, and what the client sent
meanwhile is still unread."""

_SEARCH_INTERVAL_S: Final = 0.1
"""If no client is slow, further connections are refused for so long without another search."""

_MAX_CLIENTS: Final = 2048
_MAX_PER_ADDRESS: Final = 1024  # all nodes behind a router have one address
_MIN_LIMIT: Final = 16
_LOG_INTERVAL_S: Final = 60.0


class ConnectionLimit:
    """The unauthenticated clients of one server; lives in the event loop."""

    def __init__(self) -> None:
        """Start without clients; the limits depend on how many files may be open."""
        self._max_clients = max(_MIN_LIMIT, min(_MAX_CLIENTS, file_limit() // _FILES_PER_CLIENT))
        self._max_per_address = max(_MIN_LIMIT, min(_MAX_PER_ADDRESS, self._max_clients // 2))
        self._clients: dict[UnauthenticatedClient, None] = {}  # the oldest first
        # When `_make_room` last found no slow client, by the address that it was given.
        self._searched_at_s: dict[str, float] = {}
        self._per_address: Counter[str] = Counter()
        self._charges: dict[UnauthenticatedClient, int] = {}  # in bytes, the oldest first
        self._charged_bytes = 0
        self._logged_at_s = -_LOG_INTERVAL_S

    def admit(self, address: str, disconnect: Callable[[], object]) -> UnauthenticatedClient | None:
        """Count a new connection; None if it must be refused.

        Args:
            address: where it comes from.
            disconnect: ends it; called at most once.
        """
        is_full = self._per_address[address] >= self._max_per_address
        if (is_full and not self._make_room(address)) or not self.ensure_room():
            self.log_refused(address)
            return None
        client = UnauthenticatedClient(self, address, disconnect)
        self._clients[client] = None
        self._per_address[address] += 1
        return client

    def ensure_room(self) -> bool:
        """Return whether one more client fits, after disconnecting a slow client if necessary."""
        return len(self._clients) < self._max_clients or self._make_room("")

    def __contains__(self, client: UnauthenticatedClient) -> bool:
        """Whether a client is counted."""
        return client in self._clients

    def charge(self, client: UnauthenticatedClient, size_bytes: int) -> None:
        """Count more memory for a client, and disconnect other clients if there is no room."""
        if client not in self._clients:
            return
        self._charges[client] = self._charges.get(client, 0) + size_bytes
        self._charged_bytes += size_bytes
        while self._charged_bytes > MAX_CHARGED_BYTES and len(self._charges) > 1:
            oldest = next(other for other in self._charges if other is not client)
            self.log_refused(oldest.address, "unauthenticated clients take too much memory")
            oldest.disconnect()

    def refund(self, client: UnauthenticatedClient) -> None:
        """Stop counting the memory of a client."""
        self._charged_bytes -= self._charges.pop(client, 0)

    def release(self, client: UnauthenticatedClient) -> None:
        """Stop counting a client."""
        self.refund(client)
        if client in self._clients:
            del self._clients[client]
            self._per_address[client.address] -= 1
            if not self._per_address[client.address]:
                del self._per_address[client.address]
                self._searched_at_s.pop(client.address, None)

    def log_refused(self, address: str, why: str = "too many unauthenticated clients") -> None:
        """Log, at most once a minute, that connections are refused."""
        now_s = asyncio.get_running_loop().time()
        if now_s - self._logged_at_s >= _LOG_INTERVAL_S:
            self._logged_at_s = now_s
            log.warning(
                "connections are refused",
                reason=why,
                peer=address,
                of_this_address=self._per_address[address],
                in_all=len(self._clients),
            )

    def _make_room(self, address: str) -> bool:
        """Disconnect a slow client of this address ("" for any); return whether there was one."""
        now_s = asyncio.get_running_loop().time()
        if now_s < self._searched_at_s.get(address, -math.inf) + _SEARCH_INTERVAL_S:
            return False
        for client in self._clients:
            if address in ("", client.address) and client.is_slow:
                self.log_refused(client.address)
                client.disconnect()
                return True
        self._searched_at_s[address] = now_s
        return False


class UnauthenticatedClient:
    """One connection until its client has authenticated or the connection has ended."""

    def __init__(
        self, limit: ConnectionLimit, address: str, disconnect: Callable[[], object]
    ) -> None:
        """Begin to wait for the client's first message."""
        self.address = address
        self._limit = limit
        self._disconnect = disconnect
        self._has_message = False  # to which the server has not responded
        self._loop = asyncio.get_running_loop()
        self._since_s = self._loop.time()
        self._timer = self._loop.call_later(CLIENT_TIMEOUT_S, self._check_timeout)

    @property
    def is_slow(self) -> bool:
        """Whether it has taken longer than most clients need."""
        slow_s = _SLOW_WITH_MESSAGE_S if self._has_message else _SLOW_S
        return self._loop.time() - self._since_s >= slow_s

    @property
    def is_released(self) -> bool:
        """Whether the client has authenticated, or its connection has ended."""
        return self not in self._limit

    def received(self) -> None:
        """Record that the client has sent data, so that the server may have to respond."""
        if not self._has_message:
            self._has_message = True
            self._since_s = self._loop.time()

    def responded(self) -> None:
        """Record that the server has responded, so that the client has to send data."""
        if self._has_message:
            self._has_message = False
            self._since_s = self._loop.time()

    def charge(self, size_bytes: int) -> None:
        """Record that the server keeps so much more memory for this client."""
        self._limit.charge(self, size_bytes)

    def refund(self) -> None:
        """Record that the server has freed all memory for which the client was charged."""
        self._limit.refund(self)

    def release(self) -> None:
        """End all limits: the client has authenticated, or its connection has ended."""
        self._timer.cancel()
        self._limit.release(self)

    def disconnect(self) -> None:
        """End the connection."""
        self.release()
        self._disconnect()

    def _check_timeout(self) -> None:
        """Disconnect the client if its time is over, or else set the timer again.

        If this process has stalled, the time starts anew: see `_STALL_S`.
        """
        timeout_s = SERVER_TIMEOUT_S if self._has_message else CLIENT_TIMEOUT_S
        left_s = self._since_s + timeout_s - self._loop.time()
        if left_s < -_STALL_S:
            self._since_s = self._loop.time()
            left_s = timeout_s
        if left_s > 0:
            self._timer = self._loop.call_later(left_s, self._check_timeout)
        else:
            self.disconnect()
