from msgspec.structs import replace

from cluster.model.ids import NodeId
from cluster.model.networks.encryption import ENCRYPTED_VNI, key_text
from cluster.model.networks.network_view import NetworkView, NodeView, PeerNode, TaskEndpoint
from cluster.network.encryption.underlay_plan import (
    KEEPALIVE_S,
    inner_view,
    plan_underlay,
    retain_keys,
    with_keys_in_use,
)
from cluster.network.overlay_plan import plan_tunnel
from tests.unit.cluster.network.views import back, ingress, task, view


def key(index: int) -> bytes:
    return bytes([index]) * 32


def encrypted(network: NetworkView, *tasks: TaskEndpoint) -> NetworkView:
    return replace(network, vni=network.vni | ENCRYPTED_VNI, tasks=tasks)


def with_keys(plain: NodeView) -> NodeView:
    nodes = tuple(
        PeerNode(index=i, address=f"2001:db8::{i}", node_id=NodeId(f"n{i}"), public_key=text)
        for i, text in enumerate([*(key_text(key(i)) for i in (1, 2, 3)), "", "no key"], 1)
    )
    return replace(plain, nodes=nodes, encryption_port=4788)


def keepalives(known: NodeView) -> dict[bytes, int]:
    return {one: peer.keepalive_s for one, peer in plan_underlay(known, 1450).peers.items()}


SHARED = with_keys(view(encrypted(back(), task("a", "10.0.0.2", 1), task("b", "10.0.0.3", 2))))


def test_all_nodes_with_a_key_are_peers_and_partners_keep_the_way_open() -> None:
    assert keepalives(SHARED) == {key(2): KEEPALIVE_S, key(3): 0}


def test_a_node_with_published_tasks_keeps_the_way_to_all_open() -> None:
    for node, expected in ((1, KEEPALIVE_S), (2, 0)):
        published = ingress()
        network = encrypted(published.network, task("web", "10.255.0.9", node))
        known = with_keys(view(ingress_view=replace(published, network=network)))
        assert keepalives(known) == {key(2): KEEPALIVE_S, key(3): expected}


def test_the_tunnel_is_inside_wireguard_and_no_larger_than_that_carries() -> None:
    tunnel = plan_tunnel(replace(SHARED.networks[0], mtu=1450), inner_view(SHARED), 1390)
    assert (tunnel.vni, tunnel.own_address, tunnel.mtu) == (back().vni, "198.18.0.1", 1390)
    assert plan_underlay(SHARED, 1450).mtu == 1390 + 50


def test_a_key_is_retained_for_its_node_and_not_for_its_index() -> None:
    own, second, third, *_ = (replace(node, public_key="") for node in SHARED.nodes)
    nodes = (own, second, replace(third, node_id=NodeId("another")))
    retained = retain_keys(replace(SHARED, nodes=nodes), SHARED)
    assert list(keepalives(retained)) == [key(2)]


def announcing(coming: bytes) -> NodeView:
    own, second, *others = SHARED.nodes
    return replace(SHARED, nodes=(own, replace(second, next_public_key=key_text(coming)), *others))


def test_a_next_key_takes_the_place_of_the_former_when_it_is_in_use() -> None:
    plan = plan_underlay(announcing(key(9)), 1450)
    assert (plan.peers.keys(), plan.next_keys) == ({key(2), key(3)}, {key(9): key(2)})
    after = with_keys_in_use(plan, {key(9)})
    assert after.peers == {key(9): plan.peers[key(2)], key(3): plan.peers[key(3)]}
    assert not after.next_keys


def test_another_nodes_key_is_no_next_key() -> None:
    assert not plan_underlay(announcing(key(3)), 1450).next_keys


def test_a_next_key_is_retained_with_the_present_one() -> None:
    old = announcing(key(9))
    bare = tuple(replace(node, public_key="") for node in SHARED.nodes)
    assert retain_keys(replace(SHARED, nodes=bare), old) == old
