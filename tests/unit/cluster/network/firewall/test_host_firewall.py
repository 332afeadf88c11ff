"""The state of the iptables chain FORWARD."""

import subprocess

import pytest

from cluster.network.firewall.host_firewall import ForwardChain, HostFirewall, parse_forward_chain

ENGINE_20 = """\
-P FORWARD DROP
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-ISOLATION-STAGE-1
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o docker0 -j DOCKER
"""
ENGINE_28 = """\
-P FORWARD ACCEPT
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-FORWARD
-A FORWARD -j STACKYARD
"""
LEFT_BY_AN_ENGINE = """\
-P FORWARD DROP
-A FORWARD -j DOCKER-USER
"""


@pytest.mark.parametrize(
    ("listing", "wanted"),
    [
        ("-P FORWARD ACCEPT\n", ForwardChain()),
        (ENGINE_20, ForwardChain(drops=True, has_engine_rules=True)),
        (ENGINE_28, ForwardChain(has_engine_rules=True, has_own_chain=True)),
        (LEFT_BY_AN_ENGINE, ForwardChain(drops=True)),
        (
            "-P FORWARD DROP\n-A FORWARD -j STACKYARD\n",
            ForwardChain(drops=True, has_own_chain=True),
        ),
    ],
)
def test_the_state_of_the_chain_is_parsed(listing: str, wanted: ForwardChain) -> None:
    assert parse_forward_chain(listing) == wanted


def test_other_chains_in_a_listing_do_not_hide_a_flush() -> None:
    listing = "-P INPUT ACCEPT\n-P FORWARD DROP\n-N DOCKER-USER\n-A INPUT -j DOCKER-FORWARD\n"
    assert parse_forward_chain(listing) == ForwardChain(drops=True, is_flushed=True)


def test_a_check_of_the_rules_lists_each_family_once(monkeypatch: pytest.MonkeyPatch) -> None:
    programs = []

    def run(command: list[str], **_: object) -> subprocess.CompletedProcess[str]:
        programs.append(command[0])
        return subprocess.CompletedProcess(command, 0, "-P FORWARD ACCEPT\n")

    monkeypatch.setattr("shutil.which", lambda program: program)
    monkeypatch.setattr("subprocess.run", run)
    firewall = HostFirewall()
    programs.clear()
    firewall.verify()
    firewall.follow_relay([])
    assert programs == ["iptables", "ip6tables"]
