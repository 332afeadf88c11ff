"""Finds out from the records of a TLS handshake why gRPC probably refused the client.

gRPC ends the connection of a client without a valid certificate by itself and reports nothing to
the application. `cluster.rpc.unix_relay` relays the handshake and shows it to a
`HandshakeObserver`, and `cluster.rpc.server` logs the result. Most records are encrypted, but their
order, types and lengths (RFC 8446 5.1, RFC 5246 6.2.1) are enough to distinguish the cases.
"""

from __future__ import annotations

from typing import Final

NO_CERTIFICATE: Final = (
    "it sent no certificate, and only nodes of this cluster may connect: a health check should"
    " only open the connection, any other client can be blocked in the firewall"
)
INVALID_CERTIFICATE: Final = (
    "its certificate has probably expired or was issued by another cluster: if it is your node,"
    " check the clocks of both hosts, and only if they are right leave on that node and join again;"
    " otherwise block the address in the firewall"
)
UNKNOWN_MANAGER: Final = (
    "it closed the connection when it saw this manager's certificate, so it is probably a node of"
    " another cluster: if it is your node, check the clocks of both hosts, and only if they are"
    " right leave on that node and join again; otherwise block the address in the firewall"
)

_CHANGE_CIPHER_SPEC: Final = 20
_ALERT: Final = 21
_HANDSHAKE: Final = 22
_CLIENT_HELLO: Final = 1
_HEADER_BYTES: Final = 5

_ENCRYPTED_ALERT_BYTES: Final = 2 + 1 + 16
"""An alert in TLS 1.3: level and description, the type of the record, and the tag."""

_MIN_CERTIFICATE_BYTES: Final = 192
"""An empty list of certificates is shorter, also in one record with the messages after it."""

_REJECTED_WITHIN_S: Final = 1.0
"""A client that closes later did not reject the certificate: it ran into a timeout."""


class HandshakeObserver:
    """Sees what the client and gRPC send until gRPC accepts the client.

    Each chunk begins with a new record, as both sides wait for each other.
    """

    def __init__(self) -> None:
        """Begin before the first byte."""
        self.is_accepted = False
        self.failure = ""
        """Why the client was probably refused and what to do, "" if it was not."""
        self._greeted_at_s: float | None = None
        self._has_answered = False
        self._has_closed = False

    def client_sent(self, data: bytes) -> None:
        """Handle data from the client."""
        if self._greeted_at_s is None or self._has_answered:
            return
        kind, length, message = _first_record(data)
        if kind == _HANDSHAKE and message == _CLIENT_HELLO:
            return  # again, with the key share that gRPC requires
        self._has_answered = kind != _CHANGE_CIPHER_SPEC
        if kind == _ALERT or length == _ENCRYPTED_ALERT_BYTES:
            self.failure = UNKNOWN_MANAGER
        elif self._has_answered and length < _MIN_CERTIFICATE_BYTES:
            self.failure = NO_CERTIFICATE

    def server_sent(self, data: bytes, now_s: float) -> None:
        """Handle data from gRPC."""
        kind, length, _ = _first_record(data)
        if not self._has_answered:
            if kind != _ALERT:  # otherwise gRPC rejected the hello and sent no certificate
                self._greeted_at_s = now_s
            return
        if kind != _ALERT and length != _ENCRYPTED_ALERT_BYTES:
            self.is_accepted = True
            self.failure = ""

    def client_closed(self, now_s: float) -> None:
        """Record that the client closed the connection before gRPC did."""
        is_rejection = (
            self._greeted_at_s is not None and now_s - self._greeted_at_s < _REJECTED_WITHIN_S
        )
        # A client that left before gRPC's response resets the connection when that arrives.
        if is_rejection and not (self._has_answered or self._has_closed):
            self.failure = UNKNOWN_MANAGER
        self._has_closed = True

    def server_closed(self) -> None:
        """Record that gRPC closed the connection."""
        if self._has_answered and not self.is_accepted:
            self.failure = self.failure or INVALID_CERTIFICATE


def _first_record(data: bytes) -> tuple[int, int, int]:
    """Return type, length and first byte of the first record that does not only change the cipher.

    If there is none, the type is that of a record which does.
    """
    at = 0
    while len(data) > at + _HEADER_BYTES:
        length = int.from_bytes(data[at + 3 : at + _HEADER_BYTES], "big")
        if data[at] != _CHANGE_CIPHER_SPEC:
            return data[at], length, data[at + _HEADER_BYTES]
        at += _HEADER_BYTES + length
    return _CHANGE_CIPHER_SPEC, 0, 0
