"""Caches the responses of external resolvers for as long as their records allow (RFC 2181, 2308).

`dns_forwarder` has one cache. Responses are kept by resolver and by every byte of the query but its
identifier, so a query with other flags, options or letter case is sent again.
"""

import struct
from collections import OrderedDict
from typing import Final, NamedTuple

import msgspec

from cluster.network.names import dns_message
from cluster.network.names.dns_message import (
    IDENTIFIER_BYTES,
    QUESTION_FIELDS_BYTES,
    RECORD_FIELDS_BYTES,
)

MAX_BYTES: Final = 1 << 20
MAX_RESPONSE_BYTES: Final = 4096
ENTRY_BYTES: Final = 600
"""Memory of an entry beside its query and response."""

MAX_TTL_S: Final = 86400
MAX_NEGATIVE_TTL_S: Final = 3600

_LARGEST_VALID_TTL_S: Final = 2**31 - 1  # a larger one counts as 0 (RFC 2181, section 8)
_POINTER: Final = 0xC0  # a length from here on begins a pointer of two bytes, which ends a name
_TTL_OFFSET: Final = 4  # behind the type and the class of a record
_MINIMUM_BYTES: Final = 4  # the last field of an SOA record, its TTL for negative responses


class Ttls(NamedTuple):
    """The TTLs in a response, and for how long they allow it to be cached."""

    fields: tuple[tuple[int, int], ...]  # the position behind the identifier, and the TTL there
    lifetime_s: int


class _Entry(msgspec.Struct, frozen=True):
    response: bytes
    stored_at: float
    size: int
    ttls: tuple[tuple[int, int], ...]  # position in `response`, and the TTL when it was stored
    lifetime_s: int


_Key = tuple[str, bytes]
"""The resolver and the query."""


class ResponseCache:
    """Responses by resolver and query, in limited memory; both without their identifiers.

    Most names are asked once, so many different queries must not replace the responses that are
    needed often. So with the first hit an entry moves to `_used`, which has half of the memory.
    """

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self._new = _Entries(max_bytes // 2)
        self._used = _Entries(max_bytes // 2)

    def get(self, resolver: str, query: bytes, now: float) -> bytes | None:
        """Return a resolver's response with its remaining TTLs."""
        key = (resolver, query)
        entry = self._used.pop(key) or self._new.pop(key)
        if entry is None or now - entry.stored_at >= entry.lifetime_s:
            return None
        self._used.add(key, entry)
        return _aged(entry, int(now - entry.stored_at))

    def put(self, resolver: str, query: bytes, response: bytes, now: float) -> None:
        """Store a response, unless it must not be cached."""
        complete = b"\0\0" + response
        if len(response) > MAX_RESPONSE_BYTES or not _is_response_to(b"\0\0" + query, complete):
            return
        ttls = record_ttls(complete)
        if ttls is not None and ttls.lifetime_s > 0:
            size = len(response) + len(query) + ENTRY_BYTES
            entry = _Entry(response, now, size, ttls.fields, ttls.lifetime_s)
            self._new.add((resolver, query), entry)


class _Entries:
    """Entries in limited memory, where a new one replaces the oldest."""

    def __init__(self, max_bytes: int) -> None:
        self._entries: OrderedDict[_Key, _Entry] = OrderedDict()
        self._free = max_bytes

    def add(self, key: _Key, entry: _Entry) -> None:
        self.pop(key)
        self._entries[key] = entry
        self._free -= entry.size
        while self._free < 0:
            self.pop(next(iter(self._entries)))  # the oldest; slow in a plain dict

    def pop(self, key: _Key) -> _Entry | None:
        entry = self._entries.pop(key, None)
        self._free += entry.size if entry else 0
        return entry


def record_ttls(response: bytes) -> Ttls | None:
    """Return the TTLs of a complete response.

    Returns:
        None if the response must not be cached: it is truncated, damaged, an error, or negative
        without the zone's SOA record.
    """
    try:
        _, flags, questions, answers, authorities, additional = struct.unpack_from("!6H", response)
        code = flags & dns_message.CODE_MASK
        if flags & dns_message.TRUNCATED or code not in {dns_message.NOERROR, dns_message.NXDOMAIN}:
            return None
        position = dns_message.HEADER_BYTES
        for _ in range(questions):
            position = _behind_name(response, position) + QUESTION_FIELDS_BYTES
        ttls: list[tuple[int, int]] = []
        negative_ttl_s = None
        kinds = set()  # the types of the answers
        for number in range(answers + authorities + additional):
            position = _behind_name(response, position)
            kind, _, ttl_s, size = struct.unpack_from("!HHIH", response, position)
            if kind != dns_message.OPT:
                ttl_s = ttl_s if ttl_s <= _LARGEST_VALID_TTL_S else 0
                ttls.append((position + _TTL_OFFSET - IDENTIFIER_BYTES, ttl_s))
            position += RECORD_FIELDS_BYTES + size
            if position > len(response):
                return None
            if number < answers:
                kinds.add(kind)
            elif number < answers + authorities and kind == dns_message.SOA:
                (minimum_s,) = struct.unpack_from("!I", response, position - _MINIMUM_BYTES)
                negative_ttl_s = min(ttl_s, minimum_s, MAX_NEGATIVE_TTL_S)
    except IndexError, struct.error:
        return None
    lifetime_s = min((ttl_s for _, ttl_s in ttls), default=0)
    (asked,) = struct.unpack_from("!H", response, _behind_name(response, dns_message.HEADER_BYTES))
    if code == dns_message.NXDOMAIN or asked not in kinds:
        if negative_ttl_s is None:
            return None
        lifetime_s = min(lifetime_s, negative_ttl_s)
    return Ttls(tuple(ttls), min(lifetime_s, MAX_TTL_S))


def _behind_name(data: bytes, position: int) -> int:
    while length := data[position]:
        if length >= _POINTER:
            return position + 2
        position += 1 + length
    return position + 1


def _is_response_to(query: bytes, response: bytes) -> bool:
    """Whether a response has the question of the query, the only one."""
    try:
        end = _behind_name(query, dns_message.HEADER_BYTES) + QUESTION_FIELDS_BYTES
    except IndexError:
        return False
    is_response = bool(response[2] & dns_message.RESPONSE >> 8)  # in the first byte of the flags
    has_one_question = response[4:6] == b"\0\1"
    question = slice(dns_message.HEADER_BYTES, end)
    return is_response and has_one_question and response[question] == query[question]


def _aged(entry: _Entry, age_s: int) -> bytes:
    response = bytearray(entry.response)
    for position, ttl_s in entry.ttls:
        struct.pack_into("!I", response, position, ttl_s - age_s)
    return bytes(response)
