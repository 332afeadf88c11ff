"""Parses DNS queries and encodes responses, as far as containers need them (RFC 1035, 2308, 6891).

`dns_server` uses it. It is written by hand because every name that a container looks up passes
through here, and a general library takes three times as long.
"""

import struct
from collections.abc import Sequence
from typing import Final

import msgspec

A = 1
SOA = 6
PTR = 12
AAAA = 28
OPT = 41
ANY = 255
IN: Final = 1
NOERROR = 0
FORMERR = 1
SERVFAIL = 2
NXDOMAIN = 3
NOTIMP = 4

IDENTIFIER_BYTES: Final = 2
HEADER_BYTES: Final = 12
QUESTION_FIELDS_BYTES: Final = 4  # type and class, behind the name of a question
RECORD_FIELDS_BYTES: Final = 10  # type, class, TTL and length, behind the name of a record
LONGEST_LABEL_BYTES: Final = 63
LONGEST_NAME_BYTES: Final = 253
PLAIN_LIMIT_BYTES: Final = 512
EDNS_LIMIT_BYTES: Final = 1232  # fits every path, also through a tunnel
TCP_LIMIT_BYTES: Final = 65535
TTL_S: Final = 0
"""Responses must not be cached: tasks come and go."""

RESPONSE = 0x8000
TRUNCATED = 0x0200
RECURSION_DESIRED = 0x0100
RECURSION_AVAILABLE = 0x0080
CHECKING_DISABLED = 0x0010
OPCODE_MASK: Final = 0x7800
CODE_MASK: Final = 0x000F
POINTER_TO_QUESTION: Final = b"\xc0\x0c"
_OPT_START: Final = b"\x00\x00\x29"  # the root's name and the type OPT; the client's limit follows
_OPT_BYTES: Final = 1 + RECORD_FIELDS_BYTES
_ANSWER_START_BYTES: Final = len(POINTER_TO_QUESTION) + RECORD_FIELDS_BYTES
_SOA_TIMERS_S: Final = (60, 60, 3600)  # refresh, retry and expire; no secondary server reads them
OWNER: Final = b"\x09stackyard\x00"
ADDRESS_BYTES: Final = {A: 4, AAAA: 16}
_RECORD_STARTS: Final = {
    size: POINTER_TO_QUESTION + struct.pack("!HHIH", kind, IN, TTL_S, size)
    for kind, size in ADDRESS_BYTES.items()
}


class Query(msgspec.Struct, frozen=True, gc=False):
    """A query; `limit` is the largest response that the client accepts over UDP."""

    identifier: int
    flags: int
    name: bytes
    kind: int
    question: bytes
    has_edns: bool
    limit: int

    @property
    def is_plain(self) -> bool:
        """Whether it is a standard query of the class Internet."""
        return not self.flags & OPCODE_MASK and self.question[-2:] == b"\x00\x01"


def parse_query(data: bytes) -> Query | None:
    """Parse a query with exactly one question; None if it is invalid."""
    try:
        identifier, flags, questions, answers, _, additional = struct.unpack_from("!6H", data)
        if flags & RESPONSE or questions != 1 or answers:
            return None
        position = HEADER_BYTES
        labels = []
        while length := data[position]:
            if length > LONGEST_LABEL_BYTES:
                return None
            labels.append(data[position + 1 : position + 1 + length])
            position += 1 + length
        end = position + 1 + QUESTION_FIELDS_BYTES
        if end > len(data):
            return None
        (kind,) = struct.unpack_from("!H", data, position + 1)
        has_edns = False
        limit = PLAIN_LIMIT_BYTES
        if additional and data.startswith(_OPT_START, end):
            (size,) = struct.unpack_from("!H", data, end + len(_OPT_START))
            has_edns = True
            limit = min(max(size, PLAIN_LIMIT_BYTES), EDNS_LIMIT_BYTES)
    except IndexError, struct.error:
        return None
    name = b".".join(labels).lower()
    return Query(identifier, flags, name, kind, data[HEADER_BYTES:end], has_edns, limit)


def asked_for(query: Query, addresses: tuple[bytes, ...] | None) -> tuple[bytes, ...]:
    """Return those of a name's packed addresses that answer a query."""
    if query.kind == ANY:
        return addresses or ()
    size = ADDRESS_BYTES.get(query.kind)
    return tuple([address for address in addresses or () if len(address) == size])


def address_response(query: Query, addresses: Sequence[bytes], limit: int) -> bytes:
    """Return a response with the addresses in this order, truncated (TC) if they do not all fit."""
    room = limit - HEADER_BYTES - len(query.question) - (_OPT_BYTES if query.has_edns else 0)
    record_bytes = _ANSWER_START_BYTES + max(map(len, addresses), default=0)
    fitting = addresses[: room // record_bytes]
    records = [_RECORD_STARTS[len(address)] + address for address in fitting]
    return _message(query, TRUNCATED if len(fitting) < len(addresses) else NOERROR, records)


def pointer_response(query: Query, name: bytes) -> bytes:
    """Return a response with the name of an address."""
    target = encode_name(name)
    record = POINTER_TO_QUESTION + struct.pack("!HHIH", PTR, IN, TTL_S, len(target)) + target
    return _message(query, NOERROR, [record])


def negative_response(query: Query, code: int, serial: int) -> bytes:
    """Return a response without such a name (NXDOMAIN), or without such a record (NOERROR)."""
    values = struct.pack("!5I", serial & 0xFFFFFFFF, *_SOA_TIMERS_S, TTL_S)
    data = OWNER + OWNER + values
    record = b"\x00" + struct.pack("!HHIH", SOA, IN, TTL_S, len(data)) + data
    return _message(query, code, (), record)


def error_response(query: Query, code: int) -> bytes:
    """Return a response with an error code."""
    return _message(query, code, ())


def is_single(response: bytes) -> bool:
    """Whether a response is complete, reports no error and has at most one answer."""
    _, flags, _, answers = struct.unpack_from("!4H", response)
    return not flags & (CODE_MASK | TRUNCATED) and answers <= 1


def can_be_encoded(name: bytes) -> bool:
    """Whether a dotted name keeps the limits of RFC 1035, 2.3.4, which Docker's names need not."""
    if len(name) > LONGEST_NAME_BYTES:
        return False
    return all(0 < len(label) <= LONGEST_LABEL_BYTES for label in name.split(b"."))


def encode_name(name: bytes) -> bytes:
    """Return a dotted name as labels."""
    return b"".join(bytes([len(part)]) + part for part in name.split(b".")) + b"\x00"


def _message(query: Query, result: int, answers: Sequence[bytes], authority: bytes = b"") -> bytes:
    """Return a response; `result` is its code, or `TRUNCATED`."""
    kept = query.flags & (OPCODE_MASK | RECURSION_DESIRED | CHECKING_DISABLED)
    flags = RESPONSE | RECURSION_AVAILABLE | kept | result
    counts = (1, len(answers), bool(authority), query.has_edns)
    header = struct.pack("!6H", query.identifier, flags, *counts)
    options = b"\x00" + struct.pack("!HHIH", OPT, EDNS_LIMIT_BYTES, 0, 0) if query.has_edns else b""
    return header + query.question + b"".join(answers) + authority + options
