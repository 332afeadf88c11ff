"""Which backends a node uses, what it reports, and what it tells a load balancer."""

import pytest
from msgspec.structs import replace

from cluster.model.networks.network_view import PeerNode
from cluster.model.networks.reach import BadPath, Reach
from cluster.network import held_tasks
from cluster.network.paths.node_check import why_to_avoid
from cluster.network.paths.quality import NodePath
from cluster.network.paths.usable_view import Observations, paths_to_watch, reach_of, usable_view
from tests.unit.cluster.network.views import front, ingress, task, view

SILENT = {"state": "draining", "is_fallback": True, "is_silent": True}
ALIVE = {**SILENT, "may_serve": True}
HELD = {**ALIVE, "is_held": True}
STARTING = {"state": "starting", "is_fallback": True}


def web(node, **members):
    return replace(task(f"on{node}", f"10.0.1.1{node}", node, "web"), **members)


def cluster(*tasks, **standings):
    """Return the view of node 1 among three; `standings` are by the names n1 to n3."""
    nodes = tuple(
        PeerNode(
            index=index,
            address=f"192.0.2.{index}",
            node_id=f"n{index}",
            is_watched=True,
            standing=standings.get(f"n{index}", ""),
        )
        for index in (1, 2, 3)
    )
    return replace(view(front(*tasks)), nodes=nodes)


def seen(dead=(), lossy=(), long_silent=()):
    return Observations(
        frozenset(NodePath(index, False) for index in dead),
        frozenset(NodePath(index, False) for index in lossy),
        frozenset(f"t-on{index}" for index in long_silent),
    )


def backends(of, observed):
    tasks = usable_view(of, observed).networks[0].tasks
    return {one.node_index for one in tasks if one.state == "serving" or one.is_fallback}


@pytest.mark.parametrize(
    ("tasks", "observed", "used"),
    [
        ((web(2), web(3)), seen(), {2, 3}),
        ((web(2), web(3)), seen(dead=[2]), {3}),
        ((web(2), web(3)), seen(lossy=[2]), {3}),
        ((web(2), web(3)), seen(dead=[2], lossy=[3]), {3}),
        ((web(2), web(3)), seen(dead=[2, 3]), {2, 3}),
        ((web(2), web(3)), seen(lossy=[2, 3]), {2, 3}),
        ((web(2), web(3, faults=1)), seen(lossy=[2]), {2, 3}),
        ((web(2, **ALIVE), web(3)), seen(), {3}),
        ((web(2, **ALIVE), web(3)), seen(dead=[3]), {2}),
        ((web(2, **ALIVE), web(3, **STARTING)), seen(), {2}),
        ((web(2, **ALIVE), web(3, is_untried=True)), seen(), {2}),
        ((web(2, **ALIVE), web(3, is_untried=True)), seen(long_silent=[2]), {3}),
        ((web(2, **ALIVE), web(3, is_untried=True)), seen(dead=[2]), {3}),
        ((web(2, **SILENT), web(3, **STARTING)), seen(), {3}),
        ((web(2, **SILENT),), seen(), {2}),
        ((web(2, **ALIVE),), seen(long_silent=[2]), {2}),
        ((web(2, **HELD), web(3, **SILENT)), seen(), {2}),
    ],
)
def test_a_service_keeps_its_best_backends_and_never_none(tasks, observed, used):
    assert backends(cluster(*tasks), observed) == used


def test_a_replica_whose_node_lacks_a_service_is_left_out():
    assert backends(cluster(web(2), web(3), n2="lacking", n3="whole"), seen()) == {3}


def test_a_backend_that_is_left_out_keeps_its_name_and_its_connections():
    [left_out, _] = usable_view(cluster(web(2), web(3)), seen(dead=[2])).networks[0].tasks
    assert (left_out.state, left_out.is_named_early) == ("draining", True)


@pytest.mark.parametrize(
    ("members", "observed", "is_kept"),
    [
        (HELD, seen(), True),
        (SILENT, seen(dead=[2]), True),
        (HELD, seen(long_silent=[2]), False),
        (SILENT, seen(dead=[2], long_silent=[2]), False),
    ],
)
def test_a_silent_task_is_given_up_only_after_a_while(members, observed, is_kept):
    assert bool(usable_view(cluster(web(2, **members)), observed).networks[0].tasks) == is_kept


def test_only_the_addresses_of_held_tasks_are_blocked():
    of = cluster(web(1), web(2, **HELD), web(3, **ALIVE))
    assert held_tasks.addresses_in(of.networks[0]) == {"10.0.1.12"}


def test_only_nodes_with_backends_and_those_that_are_down_are_probed():
    assert paths_to_watch(cluster(web(1), web(2))) == seen(dead=[2]).dead
    assert paths_to_watch(cluster(web(1), n3="down")) == seen(dead=[3]).dead
    both = cluster(web(2), web(3))
    nodes = tuple(replace(node, is_watched=node.index != 2) for node in both.nodes)
    assert paths_to_watch(replace(both, nodes=nodes)) == seen(dead=[3]).dead


def test_a_node_reports_its_bad_paths_and_whether_it_lacks_a_service():
    both = cluster(web(2), web(3))
    assert reach_of(both, seen()) == Reach()
    assert reach_of(both, seen(dead=[2], lossy=[3])) == Reach(
        bad_paths=(BadPath(node_id="n2"), BadPath(node_id="n3", is_lossy=True))
    )
    assert reach_of(both, seen(dead=[2, 3])).lacks_service
    assert reach_of(cluster(web(2, **SILENT), n2="down"), seen(dead=[2])) == Reach()


@pytest.mark.parametrize(
    ("standings", "dead", "entry", "fails"),
    [
        ({}, (), 0, False),
        ({"n2": "down"}, (2,), 0, False),
        ({"n2": "down"}, (), 0, False),
        ({"n2": "lacking"}, (), 0, False),
        ({"n2": "lacking"}, (), 2, True),
        ({"n2": "down"}, (), 2, True),  # the visitor has entered there
        ({"n1": "down"}, (), 2, True),
        ({"n1": "lacking", "n2": "whole"}, (), 0, True),
        ({"n1": "lacking"}, (), 0, True),
        ({"n1": "lacking", "n2": "lacking"}, (), 0, False),  # n3 has no proxy
        ({}, (2,), 0, False),
        ({}, (2, 3), 0, True),
    ],
)
def test_the_check_fails_only_where_another_node_is_better(standings, dead, entry, fails):
    of = cluster(web(2), web(3), **standings)
    of = replace(of, ingress=replace(ingress(), proxy_id="web"))  # its tasks are on n1 and n2
    assert bool(why_to_avoid(of, seen(dead=dead), entry, is_told_down=False)) == fails


def test_the_last_node_alive_passes_the_check_unless_it_was_told_otherwise():
    of = cluster(web(1), web(2), web(3))
    assert not why_to_avoid(of, seen(dead=[2, 3]), 0, is_told_down=False)
    assert why_to_avoid(of, seen(), 0, is_told_down=True)
