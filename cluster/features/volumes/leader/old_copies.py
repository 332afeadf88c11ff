"""Finds the old copies that still have their volume's name, and has them set aside.

A move does so at its end. The loop here finds what is left after a failed transfer, the loss of a
leader, or a move of an earlier release. `cluster.locality.old_copies` has the records, and
`cluster.features.backups.leader.recovery` tells the nodes.
"""

from collections.abc import Callable, Collection, Iterator
from typing import Final

from cluster.errors import ClusterError
from cluster.features.volumes.rules import companions, users_on
from cluster.locality.homes import homes_of
from cluster.locality.left_volumes import is_left_on
from cluster.locality.old_copies import is_being_set_aside, leave_old_copies, record_on
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.runtime.state_waits import wait_for_state
from cluster.store.reached_release import has_reached
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

LOOK_S: Final = 2.0

MAX_WAIT_S: Final = 20.0
"""Setting aside only renames. This is enough for a second attempt."""

_REPORTING_S: Final = 2.0
"""This is short, as a volume that a container of Compose refers to is only emptied."""

_PAUSE_S: Final = 0.05


async def set_aside_left_over(store: ClusterStore, busy: Callable[[], Collection[str]]) -> None:
    """Have old copies set aside until cancelled; `busy` returns the volumes that jobs work on."""

    def record(tx: Transaction) -> None:
        record_old_copies(tx, homes_of(tx.state).keys() - set(busy()))

    while True:
        await next_period(LOOK_S)
        state = store.view()
        if any(_with_name(state, homes_of(state).keys() - set(busy()))):
            with log.warning_on(ClusterError, event="cannot record old copies"):
                await store.update(record)


def record_old_copies(tx: Transaction, names: Collection[str]) -> None:
    """Record that those old copies of some volumes which still have the name are set aside."""
    for name, node in list(_with_name(tx.state, names)):
        group = [one for one in companions(tx.state, name) if one in names]
        if due := [one for one, there in _with_name(tx.state, group) if there.id == node.id]:
            leave_old_copies(tx, due, node)


async def until_set_aside(store: ClusterStore, names: Collection[str]) -> None:
    """Wait a moment for nodes to set their old copies of some volumes aside, and to report that."""

    def pending(state: ClusterState) -> list[tuple[str, NodeId]]:
        places = ((name, node) for name in names for node in state.nodes)
        return [(name, node.id) for name, node in places if is_being_set_aside(state, name, node)]

    def is_reported(state: ClusterState) -> bool:
        nodes = ((name, state.node(node_id)) for name, node_id in awaited)
        return not any(node is not None and node.has_volume(name) for name, node in nodes)

    if awaited := pending(store.view()):
        await wait_for_state(
            store, lambda one: not pending(one), limit_s=MAX_WAIT_S, pause_s=_PAUSE_S
        )
        await wait_for_state(store, is_reported, limit_s=_REPORTING_S, pause_s=_PAUSE_S)


def _with_name(state: ClusterState, names: Collection[str]) -> Iterator[tuple[str, Node]]:
    """Yield the unused old copies that have their volume's name, and no record yet."""
    # A manager of 0.7.0 would forget which asides are old copies.
    if state.cluster is None or not has_reached(state, "0.8.0"):
        return
    for name in sorted(homes_of(state).keys() & set(names)):
        home = homes_of(state)[name]
        if home.hold is not None or home.doubt is not None:
            continue
        for node in filter(None, map(state.node, home.former_nodes)):
            is_known = record_on(home, node) is not None or is_left_on(state.cluster, name, node)
            if not is_known and node.has_volume(name) and not users_on(state, name, node.id):
                yield name, node
