"""Versions have an order, and one function says which clusters are too old for an upgrade."""

import itertools

import pytest

from stack.engine_api.releases import is_older, is_too_old, release_of, too_old, upgrade_refusal


def test_versions_are_ordered_by_their_numbers():
    versions = ["", "0.1.1.dev9+gff", "0.1.1.dev1146+gf05db087", "0.4.0rc1", "0.4.0"]
    versions += ["0.8.0.dev1799999999+gff", "0.8.0.dev1800000000+gaa", "0.8.0", "0.10.0"]
    for older, newer in itertools.combinations(versions, 2):
        assert is_older(older, newer)
        assert not is_older(newer, older)
    assert not is_older("0.8.0.dev9+gff", "0.8.0.dev9+gff.dirty")


def test_a_build_before_a_release_leads_up_to_it_but_is_no_substitute_for_the_oldest():
    assert release_of("0.8.0.dev9+gff") == release_of("0.8.0") == "0.8.0"
    assert is_too_old("0.7.0.dev9+gff")
    assert not is_too_old("0.7.0")


def test_a_refusal_repeats_little_of_a_reported_version():
    assert "\x1b" not in too_old("h2", "0.1\x1b[2J", "go")
    assert len(too_old("h2", "0" * 10_000, "go")) < 120


def node(version, state="ready", *, is_manager=False):
    manager = {"ManagerStatus": {"Leader": False}} if is_manager else {}
    description = {"Hostname": "h2", "StackdVersion": version}
    return {"ID": "n", "Description": description, "Status": {"State": state}, **manager}


@pytest.mark.parametrize(
    ("other", "said"),
    [
        (node("0.7.0"), ""),
        (node("0.5.0", "down"), ""),
        ({"ID": "n", "Description": {}, "Status": {"State": "unknown"}}, ""),
        (node("0.5.0"), "h2 has 0.5.0, but 0.7.0 or newer is needed: install the client of 0.7.0"),
        (node(""), "h2 has an early release"),
        (node("0.6.0", "down", is_manager=True), "demote this manager"),
    ],
)
def test_only_an_old_worker_that_is_down_lets_an_upgrade_begin(other, said):
    refusal = upgrade_refusal([node("0.7.0", is_manager=True), other])
    assert said in refusal
    assert bool(refusal) == bool(said)
