"""Plans to restore volumes from their off-site snapshots; `leader.repositories` finds those."""

import contextlib
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.groups import BackupGroup, volumes_in
from cluster.features.backups.rules.health import max_age_ns
from cluster.features.backups.rules.offsite import groups_with, labels_of
from cluster.features.backups.rules.offsite_choice import choose_beside
from cluster.features.backups.rules.restore_plan import (
    AtDestination,
    RestoreOptions,
    RestorePart,
    RestorePlan,
    about_other_moment,
    about_replacement,
    about_unchanged,
    check_restorable,
)
from cluster.features.volumes.rules import companions, why_not_on
from cluster.locality.homes import homes_of, load_target, node_with_data
from cluster.locality.places import VolumePlaces
from cluster.locality.renewal import is_renewable
from cluster.locality.restored import name_for_commands
from cluster.locality.storage import Storage, storage_map
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import SNAPSHOT_ID_CHARACTERS, OffsiteSnapshot
from cluster.store.state import ClusterState

_REASONS_CHARACTERS: Final = 300  # of why each node is unfit, so that an error has room for them
_MOST_NAMED: Final = 3  # nodes in an error, which has a command for each


def plan_snapshots(
    state: ClusterState,
    chosen: Mapping[str, OffsiteSnapshot],
    named: Node | None,
    options: RestoreOptions,
) -> RestorePlan:
    """Plan to give volumes their snapshots; `named` is the node for those that are new or lost.

    Raises:
        ClusterError: a volume has no node that is ready, or cannot take its snapshot now.
    """
    parts = []
    notes = []
    by_group: dict[tuple[str, ...], list[str]] = {}
    for name in chosen:
        by_group.setdefault(
            storage_map(state).group_of(Storage("volume", name)).volumes, []
        ).append(name)
    is_any_lost = not all(node_with_data(state, name) for name in chosen)
    node = None
    for names in by_group.values():
        if is_any_lost and node_with_data(state, names[0]):
            node = _target(state, names, None)
        else:  # a volume that is on no node follows the one before it
            is_new = VolumePlaces(state, Timestamp(0)).home_of(names[0]) is None
            node = _target(state, names, named or (node if is_new else None))
        parts += snapshot_parts(state, {name: chosen[name] for name in names}, node)
        notes += about_replacement(names, node, chosen[names[0]].at)
    check_restorable(state, parts)
    plan = RestorePlan(parts, (), options)
    notes += about_unchanged(
        state, plan, (one for name in chosen for one in anonymous_with(state, name))
    )
    notes += _about_others(state, chosen)
    return plan._replace(notes=list(dict.fromkeys(notes)))


def snapshot_parts(
    state: ClusterState, chosen: Mapping[str, OffsiteSnapshot], node: Node
) -> list[RestorePart]:
    """Return the parts that give volumes their own snapshots on a node."""
    return [
        RestorePart(name, node, labels_of(state, name), AtDestination(name, snapshot), snapshot.at)
        for name, snapshot in chosen.items()
    ]


def choose_for_peers(
    found: Mapping[str, Sequence[OffsiteSnapshot]],
    peers: Sequence[BackupGroup],
    at: Timestamp | None,
    unfit: Collection[str] = (),
) -> dict[str, OffsiteSnapshot]:
    """Return the snapshots of groups that are saved in one run: the last ones up to a moment.

    Without a moment, it is that of the last run that has all volumes, if that run is recent.
    Volumes without such a snapshot are left out; `choose_beside` explains `unfit`.
    """
    usable = {
        name: [one for one in found.get(name, ()) if at is None or one.at <= at]
        for name in volumes_in(peers)
    }
    usable = {name: snapshots for name, snapshots in usable.items() if snapshots}
    if usable and at is None:
        with contextlib.suppress(NotFound):
            common = choose_beside(usable, "", unfit)
            lag_ns = max(usable[name][-1].at - snapshot.at for name, snapshot in common.items())
            if lag_ns <= max_age_ns(peers[0]):
                return common
    chosen: dict[str, OffsiteSnapshot] = {}
    for group in peers:
        if own := {name: usable[name] for name in group.names if name in usable}:
            chosen |= choose_beside(own, "", unfit)
    return chosen


def _target(state: ClusterState, names: Sequence[str], node: Node | None) -> Node:
    for name in names:
        node = load_target(state, name, node)
    assert node is not None
    if node.status.state != "ready":
        raise Unavailable(
            f"node {node.shown_name} is {node.status.state}: name another with --node"
        )
    return node


def _about_others(state: ClusterState, chosen: Mapping[str, OffsiteSnapshot]) -> list[str]:
    """Name the volumes of the same stack that have snapshots too, and are not restored."""
    name, snapshot = next(iter(chosen.items()))
    saved = groups_with(state, ())
    stack = next((group.stack for group in saved if name in group.members), "")
    of_stack = volumes_in(group for group in saved if stack and group.stack == stack)
    others = [one for one in of_stack if one not in chosen and not is_renewable(state, one)]
    if not others:
        return []
    short_id = snapshot.id[:SNAPSHOT_ID_CHARACTERS]
    return [about_other_moment(others, f"--stack {stack} --offsite --id {short_id}")]


def node_for(state: ClusterState, names: Sequence[str]) -> Node:
    """Return the node to which volumes are fetched, among those where their services may run.

    Raises:
        FailedPrecondition: there is none, or a node has one of the volumes already.
    """
    homes = homes_of(state)
    ready = [node for node in state.nodes if node.status.state == "ready"]
    tried = {node_id for name in names if name in homes for node_id in homes[name].former_nodes}
    _check_not_on(state, [node for node in ready if node.id not in tried], names)
    reported = [node for node in ready if node.volumes is not None]
    reasons = {node.id: why_not_on(state, node, names) for node in reported}
    fitting = [node for node in reported if not reasons[node.id]]
    if not fitting:
        why = "; ".join(f"{node.shown_name}: {reasons[node.id]}" for node in reported)
        raise FailedPrecondition(
            f"no node can run its services: add one ({why[:_REASONS_CHARACTERS]})"
        )
    with_companions = {homes[name].node_id for name in companions(state, names[0]) if name in homes}

    def rank(node: Node) -> tuple[bool, bool, int, str]:
        lacks_other_volumes = node.id not in with_companions
        was_tried = node.id in tried  # it may lack room
        return lacks_other_volumes, was_tried, len(node.volumes or ()), node.id

    return min(fitting, key=rank)


def _check_not_on(state: ClusterState, nodes: Sequence[Node], names: Sequence[str]) -> None:
    """Leave the choice to the user if one of the nodes has one of the volumes."""
    for name in names:
        holders = [name_for_commands(state, node) for node in nodes if node.has_volume(name)]
        if not holders:
            continue
        named = holders[:_MOST_NAMED]
        commands = " or ".join(f"`stack volume use {name} {holder}`" for holder in named)
        raise FailedPrecondition(
            f"volume {name} is on {', '.join(named)}, where it may be newer: use it with"
            f" {commands}, or overwrite it with `stack backup restore --offsite {' '.join(names)}"
            f" --node {named[0]}`"
        )
