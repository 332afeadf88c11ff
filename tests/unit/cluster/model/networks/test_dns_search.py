"""Names of services resolve in containers whose resolver has the option ``ndots``."""

from typing import Any

import pytest

from cluster.model.networks.dns_search import EngineResolver, engine_resolver, with_search_domain

HOST = EngineResolver(search=("corp.example",), options=("timeout:1",))


@pytest.mark.parametrize(
    ("said", "search", "options"),
    [
        ({"DnsOptions": ["ndots:2"]}, ["corp.example"], ["ndots:2"]),
        ({"DnsOptions": ["ndots:2"], "DnsSearch": ["lab.example"]}, ["lab.example"], ["ndots:2"]),
        ({"DnsOptions": ["ndots:2"], "DnsSearch": ["."]}, [], ["ndots:2"]),  # "." is for none
        ({"DnsOptions": ["ndots:0", "rotate"]}, ["corp.example"], ["ndots:1", "rotate"]),
    ],
)
def test_with_ndots_a_container_gets_our_search_domain_first(
    said: dict[str, Any], search: list[str], options: list[str]
) -> None:
    expected = {"DnsSearch": ["stackyard.internal", *search], "DnsOptions": options}
    assert with_search_domain(said, HOST) == expected
    assert with_search_domain({**said, **expected}, HOST) == expected, "and get it once"


@pytest.mark.parametrize("said", [{}, {"DnsOptions": None, "DnsSearch": ["a.example"]}])
def test_without_ndots_nothing_is_added(said: dict[str, Any]) -> None:
    assert with_search_domain(said, HOST) == {}


def test_ndots_of_the_host_adds_the_search_domain_unless_a_container_has_options() -> None:
    host = EngineResolver(options=("ndots:5",))
    expected = {"DnsSearch": ["stackyard.internal"], "DnsOptions": ["ndots:5"]}
    assert with_search_domain({}, host) == expected
    assert with_search_domain({"DnsOptions": ["rotate"]}, host) == {}


def test_settings_of_the_engine_take_precedence_over_those_of_the_host() -> None:
    resolv_conf = (
        "# search no.example\nsearch a.example\nnameserver 192.0.2.1\n"
        "search b.example c.example\noptions ndots:5 rotate\noptions timeout:1\n"
    )
    of_host = EngineResolver(
        search=("b.example", "c.example"), options=("ndots:5", "rotate", "timeout:1")
    )
    assert engine_resolver(resolv_conf, "") == of_host
    assert engine_resolver(resolv_conf, '{"debug": true, "dns-opts": null}') == of_host
    assert engine_resolver(resolv_conf, "{") == of_host
    own = '{"dns-search": ["d.example"], "dns-opts": ["ndots:1"]}'
    assert engine_resolver(resolv_conf, own) == EngineResolver(
        search=("d.example",), options=("ndots:1",)
    )
