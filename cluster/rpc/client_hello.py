"""Parses the server name from the ClientHello of a TLS connection (RFC 8446 4.1.2, RFC 6066 3).

`cluster.rpc.multiplexer` chooses the handler of a connection by it.
"""

from io import BytesIO
from typing import Final

_MAJOR_VERSION: Final = 3  # in the records of all versions of TLS
_MESSAGE_HEADER_BYTES: Final = 4  # the type and the length of a handshake message

RECORD_HEADER_BYTES: Final = 5

_HANDSHAKE: Final = 22
_CLIENT_HELLO: Final = 1
_SERVER_NAME: Final = b"\0\0"
_HOST_NAME: Final = b"\0"
_MAX_RECORD_BYTES: Final = 16384 + 256


class NotTls(Exception):
    """The peer does not speak TLS, or sent an invalid ClientHello."""


def record_bytes(header: bytes) -> int:
    """Return the length of the first TLS record, its header of 5 bytes included.

    Raises:
        NotTls: the record is not part of a handshake.
    """
    length = int.from_bytes(header[3:5], "big")
    is_handshake = header[0] == _HANDSHAKE and header[1] == _MAJOR_VERSION
    if not is_handshake or not _MESSAGE_HEADER_BYTES <= length <= _MAX_RECORD_BYTES:
        raise NotTls("the connection does not begin with a TLS handshake")
    return RECORD_HEADER_BYTES + length


def server_name(record: bytes) -> str:
    """Return the server name in a ClientHello, "" if there is none.

    Args:
        record: the complete first record with its header. If the ClientHello continues in a second
            record, only its first part is read.

    Raises:
        NotTls: the record holds no ClientHello.
    """
    hello = BytesIO(record[RECORD_HEADER_BYTES:])
    if _take(hello, 1)[0] != _CLIENT_HELLO:
        raise NotTls("the connection does not begin with a TLS ClientHello")
    if int.from_bytes(_take(hello, 3), "big") > _MAX_RECORD_BYTES:
        raise NotTls("the TLS ClientHello is too long")  # TLS would reserve memory for all of it
    _take(hello, 2 + 32)  # version, random
    for length_bytes in (1, 2, 1):  # session, cipher suites, compression
        _vector(hello, length_bytes)
    rest = hello.read()
    names = _find(rest, _SERVER_NAME) if rest else None
    return "" if names is None else (_find(names, _HOST_NAME) or b"").decode("ascii", "replace")


def _find(data: bytes, kind: bytes) -> bytes | None:
    """Return the content of the first item of a kind, in the list that `data` begins with."""
    items = BytesIO(_vector(BytesIO(data), 2))
    while found := items.read(len(kind)):
        content = _vector(items, 2)
        if found == kind:
            return content
    return None


def _vector(source: BytesIO, length_bytes: int) -> bytes:
    return _take(source, int.from_bytes(_take(source, length_bytes), "big"))


def _take(source: BytesIO, size: int) -> bytes:
    if len(taken := source.read(size)) < size:
        raise NotTls("the TLS ClientHello is truncated")
    return taken
