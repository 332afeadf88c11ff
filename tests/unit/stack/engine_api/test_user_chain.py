"""An upgrade shows the owner's rules only where they begin to count, and can close a port."""

import pytest

from stack.engine_api.user_chain import FORMER_RULES, rules_that_begin_to_count

CLOSED = "-A DOCKER-USER -i eth0 -j DROP"


def of_0_7_0(*rules: str) -> str:
    return "\n".join([*FORMER_RULES, *rules, "-A INPUT -j DROP"])


@pytest.mark.parametrize(
    "listing",
    [
        "",
        CLOSED,  # it counts already
        of_0_7_0(),
        of_0_7_0("-A DOCKER-USER -j RETURN"),
        of_0_7_0('-A DOCKER-USER -i lxdbr0 -m comment --comment "no -j DROP" -j ACCEPT'),
    ],
)
def test_a_node_without_such_rules_shows_nothing(listing: str) -> None:
    assert rules_that_begin_to_count(listing, "") == []


def test_the_rules_of_both_ip_versions_are_shown_with_the_chains_that_they_call() -> None:
    rules = ["-A DOCKER-USER -j bans", "-A bans -s 192.0.2.1/32 -j DROP"]
    assert rules_that_begin_to_count(of_0_7_0(*rules), CLOSED) == [
        *(f"iptables {rule}" for rule in rules),
        f"ip6tables {CLOSED}",
    ]


def test_a_long_list_is_cut() -> None:
    shown = rules_that_begin_to_count(of_0_7_0(*[CLOSED] * 1000), "")
    assert shown[30:] == ["and 970 more: see 'iptables -S'"]
