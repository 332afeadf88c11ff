from cluster.model.ids import ServiceId
from cluster.scheduler.failures import Failures
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.ranking import EmptiestFirst, NodePicker, Ranking, RankingCriteria
from tools.support.builders import make_node

WEB = ServiceId("web")


def nodes(*names: str) -> list[NodeLoad]:
    return [NodeLoad(make_node(name)) for name in names]


def picked(order: EmptiestFirst, number: int, refused: str = "") -> list[str]:
    choice = NodePicker(RankingCriteria(WEB), order)
    found = []
    for _ in range(number):
        load = choice.pick(lambda n: n.id != refused)
        if load is not None:
            load.count(WEB)
            found.append(load.id)
    choice.close()
    return [str(name) for name in found]


def test_a_node_that_refused_is_not_checked_again() -> None:
    asked: list[str] = []

    def accepts(load: NodeLoad) -> bool:
        asked.append(load.id)
        return load.id != "a"

    ranking = Ranking(RankingCriteria(WEB), nodes("a", "b"))
    found = [ranking.pick(accepts) for _ in range(3)]
    assert [load and load.id for load in found] == ["b", "b", "b"]
    assert asked.count("a") == 1


def test_the_node_of_an_old_task_is_checked_again() -> None:
    (home,) = nodes("a")
    ranking = Ranking(RankingCriteria(WEB, allowance_nodes=frozenset({home.id})), [home])
    assert ranking.pick(lambda _: False) is None
    assert not ranking.is_exhausted
    assert ranking.pick(lambda _: True) is home


def test_without_old_tasks_a_refusal_exhausts_the_ranking() -> None:
    ranking = Ranking(RankingCriteria(WEB), nodes("a"))
    assert ranking.pick(lambda _: False) is None
    assert ranking.is_exhausted


def test_failures_count_most() -> None:
    first, second = nodes("a", "b")
    second.count(WEB)
    choice = NodePicker(
        RankingCriteria(WEB, Failures({first.id: 3}, {first.id: 3})), EmptiestFirst([first, second])
    )
    assert choice.pick(lambda _: True) is second


def test_the_emptiest_node_without_the_service_is_first() -> None:
    loads = nodes("a", "b", "c")
    order = EmptiestFirst(loads)
    for load in (loads[0], loads[0], loads[1]):
        load.count(ServiceId("other"))  # after they were ordered
    assert picked(order, 2) == ["c", "b"]
    assert picked(order, 3) == ["a", "c", "b"], "one each before any gets a second"


def test_consecutive_groups_see_earlier_placements() -> None:
    loads = nodes("a", "b")
    order = EmptiestFirst(loads)
    assert picked(order, 1) == ["a"]
    other = NodePicker(RankingCriteria(ServiceId("other")), order)
    assert other.pick(lambda _: True) is loads[1]


def test_a_node_that_refused_one_group_is_available_to_the_next() -> None:
    order = EmptiestFirst(nodes("a", "b"))
    assert picked(order, 2, refused="a") == ["b", "b"]
    assert picked(order, 1) == ["a"]
