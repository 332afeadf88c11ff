"""The views of networks that nodes get, and which changes affect which nodes."""

import json
import random

import pytest
from msgspec.structs import replace

from cluster.dispatcher.network_views import NetworkViews
from cluster.model.ids import NodeId
from cluster.model.networks.network_view import NodeView, PublishedPort
from cluster.model.services.endpoint import EndpointSpec
from cluster.model.services.service import Service
from cluster.model.tasks.task import ContainerStatus, Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.change import Change, Created, Deleted, StoredObject, Updated
from cluster.store.state import ClusterState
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
from tools.support.builders import make_network, make_node, make_service, make_state, make_task

S = TaskState


A, B, C = node("a", 1), node("b", 2), node("c", 3)
T1 = task("t1", WEB, "a", ("front", "10.0.1.3/24"))
T2 = task("t2", WEB, "b", ("front", "10.0.1.4/24"), slot=2)


def view(name: str, *items: StoredObject) -> NodeView:
    made = NetworkViews(make_state(*items)).view_of(NodeId(name))
    assert made is not None
    return made


def test_a_node_sees_only_networks_of_its_tasks_but_all_their_members() -> None:
    db = service("db", ("back", "10.0.2.2"), networks=("back",))
    items = (FRONT, BACK, A, B, C, WEB, db, T1, T2, task("t3", db, "b", ("back", "10.0.2.3/24")))
    (front,) = view("a", *items).networks
    assert (front.name, front.subnet, front.gateway) == ("front", "10.0.1.0/24", "10.0.1.1")
    assert [(t.name, t.address, t.node_index) for t in front.tasks] == [
        ("web.1.t1", "10.0.1.3", 1),
        ("web.2.t2", "10.0.1.4", 2),
    ]
    assert [(s.name, s.vip) for s in front.services] == [("web", "10.0.1.2")]
    assert [n.name for n in view("b", *items).networks] == ["back", "front"]
    assert view("b", *items).networks[0].is_internal
    assert not view("c", *items).networks
    assert [(p.index, p.address) for p in view("c", *items).nodes] == [
        (1, "192.0.2.1"),
        (2, "192.0.2.2"),
        (3, "192.0.2.3"),
    ]


@pytest.mark.parametrize(
    ("state", "desired", "shown"),
    [
        (S.ASSIGNED, S.RUNNING, "starting"),
        (S.STARTING, S.RUNNING, "starting"),
        (S.RUNNING, S.RUNNING, "serving"),
        (S.RUNNING, S.COMPLETE, "serving"),
        (S.RUNNING, S.SHUTDOWN, "draining"),
        (S.RUNNING, S.REMOVE, "draining"),
        (S.STARTING, S.SHUTDOWN, "starting"),
        (S.PENDING, S.RUNNING, None),
        (S.FAILED, S.RUNNING, None),
    ],
)
def test_only_running_tasks_that_are_wanted_serve(
    state: TaskState, desired: TaskState, shown: str | None
) -> None:
    other = task("o", WEB, "b", ("front", "10.0.1.9/24"), state=state, desired=desired)
    (front,) = view("a", FRONT, A, B, WEB, T1, other).networks
    assert [t.state for t in front.tasks if t.task_id == "o"] == ([shown] if shown else [])


def test_host_names_of_running_containers_are_in_the_view() -> None:
    said = ContainerStatus(container_id="0123456789abcdef", hostname="kafka-1")
    for state, names in ((S.RUNNING, ("0123456789ab", "kafka-1")), (S.STARTING, ())):
        other = task("o", WEB, "b", ("front", "10.0.1.9/24"), state=state)
        other = replace(other, status=replace(other.status, container=said))
        (front,) = view("a", FRONT, A, B, WEB, T1, other).networks
        assert {t.task_id: t.hostnames for t in front.tasks} == {"t1": (), "o": names}


def test_an_unhealthy_task_is_draining_while_it_is_stopped() -> None:
    other = task("o", WEB, "b", ("front", "10.0.1.9/24"))
    other = replace(other, status=replace(other.status, is_unhealthy=True))
    (front,) = view("a", FRONT, A, B, WEB, T1, other).networks
    assert {t.task_id: t.state for t in front.tasks} == {"t1": "serving", "o": "draining"}


@pytest.mark.parametrize(
    ("before", "after", "owner"),
    [
        (T1, S.READY, "t1"),
        (replace(T1, desired_state=S.SHUTDOWN), S.READY, "t1"),
        (replace(T1, desired_state=S.SHUTDOWN), S.RUNNING, "t9"),  # t1's node was away
        (replace(T1, desired_state=S.SHUTDOWN), S.STARTING, "t9"),
    ],
)
def test_of_several_tasks_with_one_address_only_its_owner_is_in_the_view(
    before: Task, after: TaskState, owner: str
) -> None:
    desired = S.READY if after is S.READY else S.RUNNING
    new = task("t9", WEB, "b", ("front", "10.0.1.3/24"), state=after, desired=desired)
    for name in ("a", "b"):
        (front,) = view(name, FRONT, A, B, WEB, before, new).networks
        assert [t.task_id for t in front.tasks] == [owner]


def test_an_address_does_not_return_to_a_task_that_was_given_up() -> None:
    given_up = replace(T1, desired_state=S.SHUTDOWN)
    new = task("t9", WEB, "b", ("front", "10.0.1.3/24"), state=S.STARTING, made_at=5)
    views = NetworkViews(make_state(FRONT, A, B, WEB, given_up, new))
    changes = (Updated(replace(new, status=replace(new.status, state=S.FAILED))),)
    views.apply(changes, views.state.apply(changes))
    assert views.view_of(A.id).networks[0].tasks == ()


def test_a_service_without_tasks_still_has_its_name_and_address() -> None:
    other = service("other", ("front", "10.0.1.9"), networks=("front",))
    (front,) = view("a", FRONT, A, WEB, T1, other).networks
    assert [s.name for s in front.services] == ["other", "web"]


def test_a_service_of_mode_dnsrr_has_no_address() -> None:
    other = service("other", networks=("front",), endpoint_mode="dnsrr")
    (front,) = view("a", FRONT, A, WEB, T1, other).networks
    assert [(s.name, s.vip) for s in front.services] == [("other", ""), ("web", "10.0.1.2")]


def test_every_node_sees_published_ports() -> None:
    shop = service("shop", ("ingress", "10.255.1.1"), ingress_ports=(80,))
    ingress = view(
        "c", INGRESS, A, C, shop, task("t", shop, "a", ("ingress", "10.255.1.2/16"))
    ).ingress
    assert ingress is not None
    assert ingress.own_address == "10.255.0.3"
    assert ingress.node_addresses == {1: "10.255.0.1", 3: "10.255.0.3"}
    assert [(p.published_port, p.target_port, p.service_id) for p in ingress.ports] == [
        (80, 80, "shop")
    ]
    assert [t.address for t in ingress.network.tasks] == ["10.255.1.2"]


def published(of: Service) -> list[PublishedPort]:
    ingress = view("a", INGRESS, A, of).ingress
    assert ingress is not None
    return list(ingress.ports)


def test_ports_have_the_settings_of_their_service() -> None:
    settings = [
        {"target": 80, "published": 80, "host_ips": ["127.0.0.1", "192.0.2.9"]},
        {"target": 81, "published": 81, "hide_client": True},
        {"target": 82, "published": 82, "host_ips": ["127.0.0.1", "0.0.0.0"]},
    ]
    labels = {EXTENSION_LABEL: json.dumps({"ports": settings})}
    shop = service("shop", ingress_ports=(80, 81, 82, 83), labels=labels)
    assert [(p.published_port, p.bound_to, p.keeps_source) for p in published(shop)] == [
        (80, ("127.0.0.1", "192.0.2.9"), True),
        (81, (), False),
        (82, ("127.0.0.1", "0.0.0.0"), True),
        (83, (), True),
    ]


def test_a_chosen_port_has_the_settings_of_its_target() -> None:
    settings = [{"target": 80, "host_ips": ["127.0.0.1"]}]
    labels = {EXTENSION_LABEL: json.dumps({"ports": settings})}
    shop = service("shop", ingress_ports=(80,), labels=labels)
    given = replace(shop.endpoint.ports[0], published_port=30000)
    wanted = EndpointSpec(ports=(replace(given, published_port=0),))
    shop = replace(
        shop,
        spec=replace(shop.spec, endpoint_spec=wanted),
        endpoint=replace(shop.endpoint, ports=(given,)),
    )
    (port,) = published(shop)
    assert (port.published_port, port.bound_to) == (30000, ("127.0.0.1",))


def test_a_port_that_was_removed_from_the_spec_is_not_published() -> None:
    shop = service("shop", ("ingress", "10.255.1.1"), ingress_ports=(80,))
    other = make_service("shop", ingress_ports=(81,)).spec
    running = task("t", shop, "a", ("ingress", "10.255.1.2/16"))
    ingress = view("a", INGRESS, A, replace(shop, spec=other), running).ingress
    assert ingress is not None
    assert ingress.ports == ()


def test_without_published_ports_there_is_no_ingress_view() -> None:
    assert view("a", INGRESS, FRONT, A, WEB, T1).ingress is None


def test_the_mtu_option_is_in_the_view() -> None:
    front = make_network(
        "front", subnet="10.0.1.0/24", options={"com.docker.network.driver.mtu": "1300"}
    )
    assert view("a", front, A, WEB, T1).networks[0].mtu == 1300


def test_a_node_without_an_index_has_no_view() -> None:
    assert NetworkViews(make_state(make_node("a"))).view_of(NodeId("a")) is None


class World:
    """A state that changes, and the views of it."""

    def __init__(self, *items: StoredObject) -> None:
        self.state = make_state(*items)
        self.views = NetworkViews(self.state)
        self.are_peers_news = False

    def put(self, *items: StoredObject) -> set[str]:
        changes: list[Change] = [
            Updated(i) if i.id in self.state.table_of(i) else Created(i) for i in items
        ]
        return self._take(changes)

    def remove(self, *items: StoredObject) -> set[str]:
        return self._take([Deleted(item) for item in items])

    def _take(self, changes: list[Change]) -> set[str]:
        self.state = self.state.apply(changes)
        affected = self.views.apply(changes, self.state)
        self.are_peers_news = bool(affected.later)
        return {"all"} if affected.is_all else set(affected.nodes)


def test_a_changed_task_affects_the_nodes_in_its_networks() -> None:
    world = World(FRONT, A, B, C, WEB, T1, T2)
    for name in "abc":
        world.views.view_of(NodeId(name))
    assert world.put(replace(T2, desired_state=S.SHUTDOWN)) == {"a", "b"}
    assert world.remove(T2) == {"a", "b"}


def test_irrelevant_changes_affect_no_node() -> None:
    starting = replace(T2, status=replace(T2.status, state=S.PREPARING))
    world = World(FRONT, A, B, WEB, T1, starting)
    world.views.view_of(NodeId("a"))
    assert not world.put(replace(starting, status=replace(T2.status, state=S.STARTING)))
    assert not world.put(make_task("plain", WEB, node="a"))


def test_a_service_that_left_a_network_is_no_longer_in_its_view() -> None:
    web = service("web", ("front", "10.0.1.2"), ("back", "10.0.2.2"), networks=("front", "back"))
    client = task("c1", WEB, "a", ("front", "10.0.1.9/24"))
    world = World(FRONT, BACK, A, web, client)
    assert [s.name for s in world.views.view_of(NodeId("a")).networks[0].services] == ["web"]
    assert world.put(service("web", ("back", "10.0.2.2"), networks=("back",))) == {"a"}
    assert not world.views.view_of(NodeId("a")).networks[0].services


def test_a_changed_peer_affects_only_a_few_nodes_at_once() -> None:
    published = task("p1", WEB, "b", ("ingress", "10.255.1.4/24"))
    world = World(FRONT, INGRESS, A, B, WEB, T1, published)
    assert world.put(C) == {"c", "b"}
    assert world.are_peers_news
    moved = replace(C, status=replace(C.status, addr="192.0.2.9"))
    assert world.put(moved) == {"c", "b"}
    assert [peer.address for peer in world.views.view_of(NodeId("a")).nodes][-1] == "192.0.2.9"
    assert world.remove(moved) == {"c", "b"}
    assert len(world.views.view_of(NodeId("a")).nodes) == 2


def test_other_changes_of_a_node_affect_no_view() -> None:
    world = World(FRONT, A, B, C, WEB, T1, T2)
    assert not world.put(replace(A, status=replace(A.status, state="unknown")))
    assert not world.are_peers_news


def test_a_node_that_goes_down_affects_its_partners_at_once_and_its_neighbours_later() -> None:
    world = World(FRONT, A, B, C, WEB, T1, T2)
    assert world.put(replace(A, status=replace(A.status, state="down"))) == {"a", "b"}
    assert world.are_peers_news
    peers = world.views.view_of(NodeId("c")).nodes
    assert [peer.standing for peer in peers] == ["down", "", ""]


def test_cached_views_equal_new_ones() -> None:
    rng = random.Random(66)
    world = World(FRONT, BACK, INGRESS, A, B, C, WEB)
    sent: dict[str, NodeView | None] = {}
    for number in range(400):
        if len(world.state.tasks) and rng.random() < 0.1:
            concerned = world.remove(rng.choice(list(world.state.tasks)))
        else:
            concerned = world.put(*_random_items(rng, number, world.state))
        for name in "abc":
            if concerned == {"all"} or name in concerned:
                sent[name] = world.views.view_of(NodeId(name))
        for name in "abc":
            fresh = NetworkViews(world.state).view_of(NodeId(name))
            if name in sent:
                assert sent[name] == fresh, (number, name)


def _random_items(rng: random.Random, number: int, state: ClusterState) -> list[StoredObject]:
    live = list(state.tasks)
    if live and rng.random() < 0.6:
        old = rng.choice(live)
        moved = rng.choice([s for s in S if s >= old.status.state])
        desired = rng.choice(
            [s for s in (S.RUNNING, S.SHUTDOWN, S.REMOVE) if s >= old.desired_state]
        )
        return [replace(old, desired_state=desired, status=replace(old.status, state=moved))]
    if rng.random() < 0.1:
        name = rng.choice("abc")
        old_node = state.nodes.get(name)
        assert old_node is not None
        status = replace(old_node.status, state=rng.choice(["ready", "down"]))
        return [replace(old_node, status=status)]
    if rng.random() < 0.1:
        return [service("web", ("front", f"10.0.1.{number % 9 + 100}"), networks=("front",))]
    joined = rng.choice([("front",), ("back",), ("front", "back"), ("ingress",)])
    places = tuple((n, f"10.0.9.{number % 250}/24") for n in joined)
    return [task(f"t{number}", WEB, rng.choice("abc"), *places, state=S.ASSIGNED)]


def test_a_port_with_allowed_sources_is_not_limited_to_the_loopback() -> None:
    guarded = {"host_ips": ["127.0.0.1"], "allow": ["cluster"]}
    settings = [
        {"target": 80, "published": 80, **guarded},
        {"target": 81, "published": 81, **guarded, "allow_at": ["192.0.2.9"]},
        {"target": 82, "published": 82, "host_ips": ["::1", "127.0.0.1"]},
    ]
    labels = {EXTENSION_LABEL: json.dumps({"ports": settings})}
    shop = service("shop", ingress_ports=(80, 81, 82), labels=labels)
    assert [(p.bound_to, p.allow) for p in published(shop)] == [
        (("0.0.0.0", "::"), ("cluster",)),
        (("192.0.2.9",), ("cluster",)),
        (("::1", "127.0.0.1"), ()),
    ]
