"""Computes what WireGuard must hold on this node, and the view that encrypted networks have.

`underlay` applies the plan. Inside WireGuard a node has the address that its index gives it, and
may send from no other.
"""

from collections.abc import Container, Iterator, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.model.messages.diagnosis import DiagnosisOrder
from cluster.model.networks.encryption import ENCRYPTION_OVERHEAD_BYTES, is_encrypted, key_bytes
from cluster.model.networks.network_view import NetworkView, NodeView, PeerNode
from cluster.network.device_names import VXLAN_OVERHEAD_V4_BYTES, tunnel_address

KEEPALIVE_S: Final = 25
"""Firewalls forget a UDP flow after 30 s at the earliest."""


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """Another node: its address between hosts, and the one inside WireGuard."""

    address: str
    port: int
    inner_address: str
    keepalive_s: int = 0


class UnderlayPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The WireGuard device of a node, with its peers by public key.

    `next_keys` are those that peers have announced, each with the key that it is to replace.
    """

    inner_address: str
    port: int
    mtu: int
    peers: Mapping[bytes, Peer]
    next_keys: Mapping[bytes, bytes]


def encrypted_networks(view: NodeView) -> Iterator[NetworkView]:
    """Yield the encrypted networks of a view, the ingress network too."""
    return (network for network in view.all_networks if is_encrypted(network.vni))


def plan_underlay(view: NodeView, mtu: int) -> UnderlayPlan:
    """Return the plan of the view's node; `mtu` is that of its unencrypted networks.

    All nodes of the view are peers, so that the doctor can probe them too. Only nodes that exchange
    encrypted traffic send each other keepalives, which keep firewalls open in both directions.
    """
    partners = {task.node_index for network in encrypted_networks(view) for task in network.tasks}
    is_entered_by_all = (
        view.ingress is not None
        and is_encrypted(view.ingress.network.vni)
        and any(task.node_index == view.own_index for task in view.ingress.network.tasks)
    )
    others = _others_by_key(view)
    return UnderlayPlan(
        inner_address=tunnel_address(view.own_index),
        port=view.encryption_port,
        mtu=mtu - ENCRYPTION_OVERHEAD_BYTES + VXLAN_OVERHEAD_V4_BYTES,
        peers={
            key: Peer(
                address=node.address,
                port=view.encryption_port,
                inner_address=tunnel_address(node.index),
                keepalive_s=KEEPALIVE_S if is_entered_by_all or node.index in partners else 0,
            )
            for key, node in others.items()
        },
        next_keys=_announced_keys(others),
    )


def _others_by_key(view: NodeView) -> dict[bytes, PeerNode]:
    """Return the other nodes that have a valid public key, by that key."""
    others = {}
    for node in view.nodes:
        if node.index == view.own_index:
            continue
        if key := key_bytes(node.public_key):
            others[key] = node
    return others


def _announced_keys(others: Mapping[bytes, PeerNode]) -> dict[bytes, bytes]:
    """Return the next keys that no node uses yet, each with the key that it is to replace."""
    announced = {}
    for key, node in others.items():
        next_key = key_bytes(node.next_public_key)
        if next_key and next_key not in others:
            announced[next_key] = key
    return announced


def with_keys_in_use(plan: UnderlayPlan, in_use: Container[bytes]) -> UnderlayPlan:
    """Return the plan in which each announced key in `in_use` has replaced its peer's old key."""
    peers = dict(plan.peers)
    next_keys = dict(plan.next_keys)
    for key in filter(in_use.__contains__, plan.next_keys):
        # the first keepalive begins the handshake that the peer's packets wait for
        peers[key] = replace(peers.pop(next_keys.pop(key)), keepalive_s=KEEPALIVE_S)
    return replace(plan, peers=peers, next_keys=next_keys)


def inner_view(view: NodeView) -> NodeView:
    """Return the view with the addresses that nodes have inside WireGuard."""
    return replace(view, own_address=tunnel_address(view.own_index), nodes=_inside(view.nodes))


def inner_order(order: DiagnosisOrder) -> DiagnosisOrder:
    """Return the order of a diagnosis with the addresses that nodes have inside WireGuard."""
    return replace(order, own_address=tunnel_address(order.own_index), peers=_inside(order.peers))


def retain_keys(new: NodeView, old: NodeView) -> NodeView:
    """Keep the keys of nodes that are still members, where a view lacks them.

    The leader has no key of a node whose ``stack-netd`` did not respond when the node registered.
    """
    if not any(encrypted_networks(new)):
        return new
    known = {node.node_id: node for node in old.nodes}
    nodes = tuple(_with_keys(node, known.get(node.node_id)) for node in new.nodes)
    return replace(new, nodes=nodes)


def _with_keys(node: PeerNode, last: PeerNode | None) -> PeerNode:
    """Return a node with the keys that it had in the last view, if it has none now."""
    if node.public_key or last is None:
        return node
    return replace(node, public_key=last.public_key, next_public_key=last.next_public_key)


def _inside(nodes: tuple[PeerNode, ...]) -> tuple[PeerNode, ...]:
    return tuple(replace(node, address=tunnel_address(node.index)) for node in nodes)
