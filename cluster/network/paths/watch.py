"""Keeps probing the paths to other nodes, for the network thread only.

`cluster.network.data_plane` has one `PathWatch`, which keeps a probe network for each kind of
tunnel that the node's networks use. `quality` judges the answers, and `usable_view` acts on them.
"""

import math
import time
from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.model.ids import TaskId
from cluster.model.messages.diagnosis import DiagnosisOrder
from cluster.model.networks.network_view import NodeView
from cluster.model.networks.reach import SHORT_SILENCE_S
from cluster.network.device_names import namespace_name
from cluster.network.kernel import namespaces
from cluster.network.kernel.netlink import Netlink
from cluster.network.overlay import Overlay
from cluster.network.paths.echoes import Echoes
from cluster.network.paths.quality import ROUND_S, NodePath, PathQuality, due_paths
from cluster.network.paths.usable_view import Observations, paths_to_watch
from cluster.network.probe import LASTING_NETWORKS, ProbeNetwork

_NOTICE_LASTS_S: Final = 4 * ROUND_S
"""A node counts itself as down for so long after another one has said so."""


class TunnelEnd(NamedTuple):
    """This node's end of the plain tunnels, or of the encrypted ones."""

    view: NodeView  # with the addresses that the nodes have for this kind of tunnel
    mtu: int


class PathWatch:
    """The probes of one node. `seen` is replaced as a whole, so any thread may read it."""

    def __init__(self, host: Netlink) -> None:
        self.seen = Observations()
        self._host = host
        self._echoes: dict[bool, Echoes] = {}  # by whether the tunnels are encrypted
        self._orders: dict[bool, tuple[DiagnosisOrder, int]] = {}  # the same, with their MTU
        self._paths: dict[NodePath, PathQuality] = {}
        self._down: set[int] = set()  # the indexes of the nodes that the managers have given up
        self._silent_since_s: dict[tuple[TaskId, bool], float] = {}  # by ID and `is_held`
        self._round = 0
        self._noticed_s = -math.inf

    @property
    def is_told_down(self) -> bool:
        """Whether another node has lately said that the managers have given this one up."""
        return time.monotonic() - self._noticed_s < _NOTICE_LASTS_S

    def follow(self, view: NodeView) -> None:
        """Take a new view from the managers, who so have not given this node up."""
        self._noticed_s = -math.inf
        for echoes in self._echoes.values():
            echoes.notifiers()  # those that are waiting are outdated
        self.choose_paths(view)

    def choose_paths(self, view: NodeView) -> None:
        """Choose the paths to probe; that to a node which is back begins without a history."""
        down = {node.index for node in view.nodes if node.standing == "down"}
        returned = self._down - down
        self._down = down
        kept = {
            path: one for path, one in self._paths.items() if path.index_of_node not in returned
        }
        self._paths = {path: kept.get(path) or PathQuality() for path in paths_to_watch(view)}
        tasks = (task for network in view.all_networks for task in network.tasks)
        silent = ((task.task_id, task.is_held) for task in tasks if task.is_silent)
        now_s = time.monotonic()
        self._silent_since_s = {key: self._silent_since_s.get(key, now_s) for key in silent}
        self._observe()

    def apply(self, ends: Mapping[bool, TunnelEnd], underlay: Netlink | None) -> None:
        """Keep a probe network for each of the `ends`, by whether it is encrypted, and no other.

        Raises:
            OSError: the kernel refused.
        """
        for is_encrypted in (False, True):
            if is_encrypted in ends:
                self._ensure(ends[is_encrypted], underlay if is_encrypted else None)
            else:
                self._remove(is_encrypted=is_encrypted)

    def verify(self) -> None:
        """Have the next `apply` repair the probe networks that another program has changed."""
        for is_encrypted, echoes in self._echoes.items():
            if not echoes.network.verify():
                self._orders.pop(is_encrypted, None)

    def run_round(self) -> None:
        """Judge the answers so far, and send the next round."""
        for is_encrypted, echoes in self._echoes.items():
            for index, number in echoes.answers():
                if quality := self._paths.get(NodePath(index, is_encrypted)):
                    quality.count_answer(number)
            if echoes.notifiers() - self._down:  # a node that is down has an outdated view
                self._noticed_s = time.monotonic()
        for quality in self._paths.values():
            quality.judge()
        self._observe()
        self._round += 1
        for path in due_paths(self._paths):
            if sender := self._echoes.get(path.is_encrypted):
                self._paths[path].begin_round(self._round)
                sender.send_round(path.index_of_node, self._round)
                if path.index_of_node in self._down:
                    sender.send_notice(path.index_of_node)

    def close(self) -> None:
        """Close all sockets; the networks stay, and the kernel goes on answering in them."""
        for echoes in self._echoes.values():
            echoes.close()

    def _observe(self) -> None:
        long_ago_s = time.monotonic() - SHORT_SILENCE_S
        silent = self._silent_since_s.items()
        self.seen = Observations(
            dead=frozenset(path for path, quality in self._paths.items() if quality.is_dead),
            lossy=frozenset(path for path, quality in self._paths.items() if quality.is_lossy),
            long_silent=frozenset(task for (task, _), since_s in silent if since_s <= long_ago_s),
        )

    def _ensure(self, end: TunnelEnd, underlay: Netlink | None) -> None:
        is_encrypted = underlay is not None
        view = end.view
        order = DiagnosisOrder(
            id="",
            own_index=view.own_index,
            own_address=view.own_address,
            peers=view.nodes,
            data_port=view.data_port,
        )
        applied = self._orders.pop(is_encrypted, None)
        if applied is not None and applied == (replace(order, peers=applied[0].peers), end.mtu):
            if applied[0] != order:
                self._echoes[is_encrypted].network.follow(order)
        else:
            self._close(is_encrypted=is_encrypted)
            network = ProbeNetwork(self._host, order, end.mtu, underlay, is_lasting=True)
            self._echoes[is_encrypted] = Echoes(network)
        self._orders[is_encrypted] = order, end.mtu

    def _remove(self, *, is_encrypted: bool) -> None:
        """Remove a probe network, also one that an earlier process has made."""
        self._close(is_encrypted=is_encrypted)
        name = LASTING_NETWORKS[is_encrypted]
        if namespaces.exists(namespace_name(name)):
            Overlay(self._host, name).remove()

    def _close(self, *, is_encrypted: bool) -> None:
        self._orders.pop(is_encrypted, None)
        if echoes := self._echoes.pop(is_encrypted, None):
            echoes.close()
