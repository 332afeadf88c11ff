"""Which hosts become managers, and what is said of the cluster."""

from typing import Any

import pytest

from stack.hosts.destination import Destination
from stack.hosts.nodes import PENDING_LABEL, choose_managers, describe

EXISTING: Any = {"Spec": {"Labels": None}}
UNFINISHED = {"Spec": {"Labels": {PENDING_LABEL: "c z"}}}


@pytest.mark.parametrize(
    ("hosts", "count", "cluster", "managers"),
    [
        ("ab", None, None, "a"),
        ("abc", None, None, "abc"),
        ("abcde", None, None, "abc"),
        ("abc", 0, None, "a"),
        ("abcde", 5, None, "abcde"),
        ("abc", None, EXISTING, ""),
        ("abc", 2, EXISTING, "ab"),
        ("abcd", None, UNFINISHED, "c"),
        ("abcd", 0, UNFINISHED, ""),
    ],
)
def test_only_a_new_cluster_gets_managers_by_default(
    hosts: str, count: int | None, cluster: Any, managers: str
) -> None:
    chosen = choose_managers([Destination(one, "root") for one in hosts], count, cluster)
    assert "".join(one.host for one in chosen) == managers


@pytest.mark.parametrize(
    ("up", "down", "workers", "words"),
    [
        (1, 0, 0, "with the third host"),
        (2, 0, 1, "To promote n2: stack node add --promote root@h"),
        (2, 1, 0, "not survive the loss of another"),
        (4, 0, 0, "any 1 host"),
        (4, 1, 0, "any 1 host"),
        (5, 0, 2, "any 2 hosts"),
    ],
)
def test_what_a_cluster_survives_depends_on_its_reachable_managers(
    up: int, down: int, workers: int, words: str
) -> None:
    states = ["reachable"] * up + ["unreachable"] * down
    roles: Any = [
        {"Spec": {"Role": "manager"}, "ManagerStatus": {"Reachability": one}} for one in states
    ]
    roles += [{"Spec": {"Role": "worker"}}] * workers
    nodes = [
        {"ID": f"n{number}", "Status": {"State": "ready"}, **role}
        for number, role in enumerate(roles)
    ]
    said = describe(EXISTING, nodes, Destination("h", "root"))
    assert words in said
    assert "not encrypted" in said
