"""Which workers `stack node add` offers as managers."""

from typing import Any

import pytest

from stack.hosts.destination import SSH_LABEL
from stack.hosts.growth import Growth, offer, pair_offer, plan_growth, plan_pair


def node(
    name: str,
    role: str = "worker",
    state: str = "ready",
    version: str = "0.5.0",
    *,
    has_login: bool = True,
) -> Any:
    return {
        "ID": f"id-{name}",
        "Spec": {"Role": role, "Labels": {SSH_LABEL: f"root@{name}"} if has_login else None},
        "Status": {"State": state},
        "Description": {"Hostname": name, "StackdVersion": version},
    }


FIRST = node("a", "manager")


@pytest.mark.parametrize(
    ("nodes", "names"),
    [
        ([FIRST, node("c"), node("b")], "b and c"),
        ([FIRST, node("b", "manager"), node("c"), node("d")], "c"),
        ([FIRST, node("b", state="down"), node("c"), node("d")], "c and d"),
        ([FIRST, node("b", has_login=False), node("c"), node("d")], "c and d"),
        ([FIRST, node("b", has_login=False), node("c")], "c and b"),
        ([node("a", "manager", version="0.4.0"), node("b", version="0.4.0"), node("c")], "b and c"),
    ],
)
def test_as_many_workers_are_offered_as_make_three_managers(nodes: list[Any], names: str) -> None:
    assert plan_growth(nodes).names == names


@pytest.mark.parametrize(
    "nodes",
    [[FIRST], [FIRST, node("b")], [FIRST, node("b", "manager"), node("c", "manager"), node("d")]],
)
def test_nothing_is_offered_below_three_nodes_or_with_three_managers(nodes: list[Any]) -> None:
    assert plan_growth(nodes) == Growth()


@pytest.mark.parametrize(
    ("worker", "obstacle"),
    [
        (node("b", state="down"), "b is not ready"),
        (node("b", version="0.4.0"), "b runs an older release"),
        (node("b", version=""), "b runs an older release"),
    ],
)
def test_a_second_manager_is_not_offered_without_a_third(worker: Any, obstacle: str) -> None:
    growth = plan_growth([FIRST, worker, node("c")])
    assert not growth.workers
    assert obstacle in growth.obstacle


@pytest.mark.parametrize("is_locking", [False, True])
def test_the_offer_names_autolock_if_it_is_on(is_locking: bool) -> None:
    cluster = {"Spec": {"EncryptionConfig": {"AutoLockManagers": is_locking}}}
    question = offer(plan_growth([FIRST, node("b"), node("c")]), cluster)
    assert question.endswith("Promote b and c?")
    assert ("stack cluster unlock" in question) == is_locking


@pytest.mark.parametrize(
    ("nodes", "names"),
    [
        ([FIRST, node("b")], "b"),
        ([FIRST], ""),
        ([FIRST, {**node("b"), "Spec": {"Role": "worker", "Availability": "pause"}}], ""),
        ([FIRST, node("b", "manager")], ""),
        ([FIRST, node("b", state="down")], ""),
        ([FIRST, node("b", version="0.4.0")], ""),
        ([FIRST, node("b"), node("c", state="down")], ""),
    ],
)
def test_a_pair_is_offered_only_to_a_manager_and_an_able_worker(
    nodes: list[Any], names: str
) -> None:
    assert plan_pair(nodes).names == names


def test_the_offer_of_a_pair_names_its_price_and_the_better_choice() -> None:
    question = pair_offer(plan_pair([FIRST, node("b")]), {"Spec": {}})
    for words in ("nothing is deployed or replaced", "failover_after", "third manager", "secrets"):
        assert words in question
    assert question.endswith("Promote b?")
