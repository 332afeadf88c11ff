"""The time of a manager while clocks are wrong."""

import pytest

from cluster.ca.identity import NodeIdentity
from cluster.model.ids import ClusterId, NodeId
from cluster.model.units import SECOND_NS, Timestamp
from cluster.rpc.cluster_clock import HOLD_S, RETURN_S, SETTING_S, VOTE_S, ClusterClock
from tests.support.growth import lines_of
from tests.support.manual_clock import START, ManualClock

DAY_NS = 86_400 * SECOND_NS


class HostClock(ManualClock):
    days = 0

    def now(self) -> Timestamp:
        return Timestamp(super().now() + self.days * DAY_NS)


def identity(name: str) -> NodeIdentity:
    return NodeIdentity(
        node_id=NodeId(name),
        role="manager" if name.startswith("m") else "worker",
        cluster_id=ClusterId("c1"),
        not_before=Timestamp(START - 10 * DAY_NS),
        not_after=Timestamp(START + 80 * DAY_NS),
    )


class Manager:
    """The manager m1; all clocks are given in days ahead of the true time."""

    def __init__(self, days: int = 0) -> None:
        self.host = HostClock()
        self.host.days = days
        self.clock = ClusterClock(self.host, identity("m1"))

    def hears(self, **days: int) -> None:
        for name, ahead in days.items():
            time = ManualClock.now(self.host) + ahead * DAY_NS
            self.clock.hear(identity(name), Timestamp(time))
        self.host.advance(1)

    @property
    def days(self) -> float:
        return (self.clock.now() - ManualClock.now(self.host)) / DAY_NS


@pytest.mark.parametrize("days", [92, 1, -92])
@pytest.mark.parametrize("others", ["m2 m3", "m2", "w1", "w1 w2 w3"])
def test_a_jump_that_no_other_node_makes_is_ignored(others: str, days: int) -> None:
    manager = Manager()
    manager.hears(m1=0, **dict.fromkeys(others.split(), 0))
    manager.host.days = days
    assert manager.days == 0
    manager.hears(m1=days)
    assert (manager.days, manager.clock.host_ahead_s()) == (0, days * 86_400)
    manager.host.days = 0
    assert (manager.days, manager.clock.host_ahead_s()) == (0, 0)


@pytest.mark.parametrize(
    ("own", "others", "expected"),
    [
        (60, {"m2": 0, "m3": 0}, 0),
        (60, {"m2": 0, "w1": 0}, 0),
        (0, {"m2": 60, "m3": 0}, 0),
        (0, {"m2": 60}, 0),
        (0, {"m2": 60, "m3": -60}, 0),
        (0, {"w1": -60, "w2": -60, "w3": -60}, 0),
        (0, {"m2": -60, "m3": 0, "w1": -60, "w2": -60, "w3": -60}, 0),
    ],
)
def test_managers_outvote_a_clock_and_workers_only_break_a_tie(
    own: int, others: dict[str, int], expected: int
) -> None:
    manager = Manager(own)
    manager.hears(**others)
    assert manager.days == expected


@pytest.mark.parametrize("others", [[], ["w1"], ["m2", "m3"]])
def test_a_jump_that_all_make_is_followed(others: list[str]) -> None:
    manager = Manager()
    manager.hears(**dict.fromkeys(others, 0))
    manager.host.days = 5
    manager.hears(**dict.fromkeys(others, 5))
    assert manager.days == 5


@pytest.mark.parametrize(("other", "expected"), [("w1", 0), ("m2", -30)])
def test_only_a_manager_keeps_the_time_behind_the_hosts_for_good(other: str, expected: int) -> None:
    manager = Manager(-30)
    for _ in range(2):  # each jump has its own time
        manager.host.days = -30
        manager.hears(**{other: -30})
        assert manager.days == -30
        manager.host.days = 0
        seen = []
        for _ in range(4):
            manager.hears(**{other: -30})
            seen.append(manager.days)
            manager.host.advance(HOLD_S * 0.6)
        assert seen == [-30, -30, expected, expected]


def test_nodes_that_are_gone_lose_their_vote() -> None:
    manager = Manager()
    manager.hears(w1=0)
    manager.host.advance(VOTE_S)
    manager.hears(w2=0)
    manager.host.days = 5
    assert manager.days == 0
    manager.clock.forget(NodeId("w2"))
    manager.host.advance(1)
    assert manager.days == 5


@pytest.mark.parametrize(("days", "is_shut_out"), [(0, False), (5, False), (92, True), (-11, True)])
def test_a_node_is_shut_out_if_the_hosts_clock_is_outside_its_certificate(
    days: int, is_shut_out: bool
) -> None:
    manager = Manager()
    manager.hears(w1=0)
    manager.host.days = days
    assert manager.clock.shuts_out(NodeId("w1")) == is_shut_out


def test_a_manager_that_starts_outside_its_certificate_waits_for_its_clock_to_be_set() -> None:
    manager = Manager(92)
    assert manager.clock.shuts_out(NodeId("w1"))
    manager.host.advance(SETTING_S)
    assert not manager.clock.shuts_out(NodeId("w1"))


def test_that_wait_ends_soon_after_another_node_has_connected() -> None:
    manager = Manager(92)
    manager.host.days = 0
    manager.hears(m1=0)
    assert manager.clock.is_doubtful
    manager.hears(w2=0)
    assert manager.clock.shuts_out(NodeId("w1"))
    manager.host.advance(RETURN_S)
    assert not manager.clock.shuts_out(NodeId("w1"))


def test_workers_are_not_counted_while_the_managers_agree() -> None:
    def reading(workers: int) -> int:
        manager = Manager()
        manager.hears(m2=0, **{f"w{n}": 0 for n in range(workers)})
        return lines_of(manager.clock.now)

    assert reading(2000) < reading(10) + 1000
