"""How long responses of external resolvers are cached."""

import pytest
from dnslib import NS, QTYPE, RCODE, RR, SOA, A, DNSRecord

from cluster.network.names.dns_cache import ENTRY_BYTES, MAX_NEGATIVE_TTL_S, ResponseCache

SERVER = "192.0.2.1"
NAME = "www.example.org"


def response(
    *records: RR, authority: tuple[RR, ...] = (), code: int = 0, name: str = NAME, kind: str = "A"
) -> tuple[bytes, bytes]:
    """Return a query and the response to it, both without their identifiers."""
    question = DNSRecord.question(name, kind)
    reply = question.reply()
    reply.header.rcode = code
    for record in records:
        reply.add_answer(record)
    for record in authority:
        reply.add_auth(record)
    return bytes(question.pack()[2:]), bytes(reply.pack()[2:])


def address(ttl_s: int, name: str = NAME) -> RR:
    return RR(name, QTYPE.A, ttl=ttl_s, rdata=A("192.0.2.7"))


def soa(ttl_s: int, minimum_s: int) -> RR:
    times = (1, 60, 60, 3600, minimum_s)
    return RR("example.org", QTYPE.SOA, ttl=ttl_s, rdata=SOA("ns.example.org", "me.org", times))


def test_ttls_count_down_until_the_response_expires() -> None:
    cache = ResponseCache()
    query, data = response(address(60), address(90))
    cache.put(SERVER, query, data, now=1000.0)
    assert cache.get(SERVER, query, now=1000.5) == data
    for _ in range(2):
        later = cache.get(SERVER, query, now=1020.9)
        assert later is not None
        assert [record.ttl for record in DNSRecord.parse(b"\0\0" + later).rr] == [40, 70]
    assert cache.get(SERVER, query, now=1060.0) is None


@pytest.mark.parametrize(
    ("code", "authority", "lifetime_s"),
    [
        (RCODE.NXDOMAIN, (soa(300, 20),), 20),
        (RCODE.NXDOMAIN, (soa(10, 300),), 10),
        (RCODE.NOERROR, (soa(300, 20),), 20),
        (RCODE.NXDOMAIN, (soa(86400, 86400),), MAX_NEGATIVE_TTL_S),
        (RCODE.NXDOMAIN, (), 0),
        (RCODE.NOERROR, (), 0),
        (RCODE.NOERROR, (RR("example.org", QTYPE.NS, ttl=300, rdata=NS("ns.org")),), 0),
        (RCODE.SERVFAIL, (soa(300, 300),), 0),
        (RCODE.REFUSED, (soa(300, 300),), 0),
    ],
)
def test_a_negative_response_lives_as_long_as_its_zone_says(
    code: int, authority: tuple[RR, ...], lifetime_s: int
) -> None:
    cache = ResponseCache()
    query, data = response(authority=authority, code=code)
    cache.put(SERVER, query, data, now=0.0)
    assert (cache.get(SERVER, query, now=lifetime_s - 0.5) is not None) == (lifetime_s > 0)
    assert cache.get(SERVER, query, now=lifetime_s) is None


def test_each_resolver_and_each_kind_of_query_has_its_own_responses() -> None:
    cache = ResponseCache()
    query, data = response(address(60))
    cache.put(SERVER, query, data, now=0.0)
    assert cache.get("192.0.2.2", query, now=1.0) is None
    assert cache.get(SERVER, response(kind="AAAA")[0], now=1.0) is None
    with_other_flags = query[:1] + b"\x10" + query[2:]
    assert cache.get(SERVER, with_other_flags, now=1.0) is None


def test_some_responses_are_not_cached() -> None:
    cache = ResponseCache()
    query, data = response(address(60))
    other_question = response(address(60), name="elsewhere.org")[1]
    truncated = bytes([data[0] | 2]) + data[1:]
    for bad in (other_question, truncated, data[:-3], data[:10], response(address(0))[1]):
        cache.put(SERVER, query, bad, now=0.0)
        assert cache.get(SERVER, query, now=0.0) is None


def test_many_different_queries_do_not_evict_used_responses() -> None:
    room = 20 * (ENTRY_BYTES + 100)
    cache = ResponseCache(max_bytes=room)
    query, data = response(address(60))
    cache.put(SERVER, query, data, now=0.0)
    assert cache.get(SERVER, query, now=0.0)
    others = [response(address(60, name), name=name) for name in map("{}.org".format, range(100))]
    for other, reply in others:
        cache.put(SERVER, other, reply, now=0.0)
    assert cache.get(SERVER, query, now=1.0)
    kept = [other for other, _ in others if cache.get(SERVER, other, now=1.0)]
    assert 5 <= len(kept) <= 10
    assert kept[-1] == others[-1][0]
