"""Which peers the nodes of a large cluster get."""

import json
import random

from msgspec.structs import replace

from cluster.dispatcher.network_views import NetworkViews
from cluster.features.doctor.findings.cluster import orders_for
from cluster.model.ids import NodeId
from cluster.model.networks.network_view_change import difference, merge
from cluster.model.services.service import TaskExtensions
from cluster.model.tasks.task import Task
from cluster.store.change import Change, Created, Deleted, Updated
from cluster.store.state import ClusterState
from stack.engine_api.extensions import PortExtensions
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.dispatcher.network_objects import (
    BACK,
    FRONT,
    INGRESS,
    WEB,
    node,
    service,
    task,
)
from tools.support.builders import make_cluster, make_state

NODES = [node(f"n{index}", index) for index in range(1, 101)]
AROUND_50 = set(range(34, 67))
ALL = set(range(1, 101))


def peers(index: int, *items) -> set[int]:
    views = NetworkViews(make_state(FRONT, INGRESS, WEB, *NODES, *items))
    return {peer.index for peer in views.view_of(NodeId(f"n{index}")).nodes}


def task_in(network: str, index: int) -> Task:
    """Return a task on a node; in the network "host" it has a port for all nodes instead."""
    if network != "host":
        return task(f"{network}{index}", WEB, f"n{index}", (network, f"10.0.1.{index}/24"))
    made = task(f"host{index}", WEB, f"n{index}")
    port = PortExtensions(target=80, published=80, allow=("cluster",))
    return replace(made, spec=replace(made.spec, extensions=TaskExtensions(ports=(port,))))


def test_a_node_knows_its_neighbours_and_the_nodes_of_its_networks() -> None:
    assert peers(50, task_in("front", 1)) == AROUND_50
    assert peers(50, task_in("front", 1), task_in("front", 50)) == AROUND_50 | {1}


def test_a_node_with_a_task_that_all_may_reach_is_a_peer_of_all() -> None:
    for network in ("ingress", "host"):
        assert peers(1, task_in(network, 1)) == ALL
        assert peers(50, task_in(network, 1)) == AROUND_50 | {1}


def test_with_a_published_port_for_the_cluster_every_node_knows_all() -> None:
    settings = {"ports": [{"target": 80, "published": 80, "allow": ["cluster"]}]}
    shop = service("shop", ingress_ports=(80,), labels={EXTENSION_LABEL: json.dumps(settings)})
    assert peers(50, shop) == ALL


def test_a_node_that_joins_affects_only_its_neighbours_and_the_cluster_object_none() -> None:
    state = make_state(make_cluster(), *NODES[:49], *NODES[50:])
    changes = [Created(NODES[49]), Updated(make_cluster(task_history=1))]
    affected = NetworkViews(state).apply(changes, state.apply(changes))
    assert (affected.nodes, affected.is_all) == ({"n50"}, False)
    assert affected.later == {f"n{index}" for index in AROUND_50}


def test_after_any_changes_peers_know_each_other_and_all_that_they_send_to() -> None:
    rng = random.Random(47)
    state = make_state(FRONT, BACK, INGRESS, WEB, *NODES[:50])
    views = NetworkViews(state)
    sent = {one.id: views.view_of(one.id) for one in state.nodes}
    for _ in range(60):
        changes = []
        for _ in range(rng.randint(1, 3)):
            changes.append(random_change(rng, state))
            state = state.apply(changes[-1:])
        affected, fresh = views.apply(changes, state), NetworkViews(state)
        for one in state.nodes:
            if affected.is_all or one.id in affected.nodes | affected.later:
                old = sent.get(one.id)
                sent[one.id] = merge(old, difference(old, views.view_of(one.id)))
            assert sent[one.id] == fresh.view_of(one.id)
        known = {n.network_index: {p.index for p in sent[n.id].nodes} for n in state.nodes}
        for node_id, order in orders_for(state, "order").items():
            view, own = sent[node_id], known[order.own_index]
            networks = (*view.networks, *([view.ingress.network] if view.ingress else ()))
            assert own >= {one.node_index for network in networks for one in network.tasks}
            assert own >= {peer.index for peer in order.peers}
            assert all(order.own_index in known[index] for index in own)


def random_change(rng: random.Random, state: ClusterState) -> Change:
    if len(state.tasks) and rng.random() < 0.2:
        return Deleted(rng.choice(list(state.tasks)))
    one = rng.choice(NODES[:60])
    if one.id not in state.nodes:
        return Created(one)
    network = rng.choice(["front", "front", "back", "back", "ingress", "host"])
    landed = Updated(task_in(network, one.network_index))
    moved = Updated(replace(one, status=replace(one.status, addr=f"10.1.1.{rng.randrange(250)}")))
    return rng.choice([landed, landed, moved, Deleted(one)])
