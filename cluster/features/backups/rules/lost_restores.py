"""Plans the restore that `offers` advises: each named volume that is lost gets its best source.

The command may be typed late or twice, so it leaves alone the volumes that are back by then.
`lost_sources` chooses the backups, and `own_backups` plans those on nodes. The caller fetches the
lists of off-site snapshots between `sort_out` and `plan_restore`.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from cluster.features.backups.rules import groups, offers, own_backups
from cluster.features.backups.rules.lost_sources import (
    Source,
    source_of,
)
from cluster.features.backups.rules.lost_volumes import CommonMoments, best_place, check_lost
from cluster.features.backups.rules.own_backups import WantedBackup
from cluster.features.backups.rules.restore_plan import RestorePlan, check_restorable, joined
from cluster.features.backups.rules.snapshot_restores import node_for, snapshot_parts
from cluster.locality.homes import check_free, home_node, node_with_data
from cluster.model.services.cron import time_text
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import OffsiteSnapshot
from cluster.store.state import ClusterState
from stack.engine_api.wording import as_sentence


class NamedVolumes(NamedTuple):
    """The volumes of a command: the sources of the lost ones, and the names of the others."""

    sources: list[Source]
    not_lost: list[str]


def sort_out(
    state: ClusterState, names: Sequence[str], wanted: WantedBackup
) -> NamedVolumes | None:
    """Sort the volumes of a command; None if `own_backups.plan_volumes` has to say why not."""
    named = NamedVolumes([], [])
    restored: set[str] = set()
    known: CommonMoments = {}
    for name in names:
        check_free(state, name)
        if _is_back(state, name):
            named.not_lost.append(name)
        elif name in restored:
            continue
        elif source := source_of(state, name, known, allows_damage=wanted.options.allows_damage):
            if restored.isdisjoint(source.names):
                named.sources.append(source)
            restored.update(source.names)
        else:
            return None
    if not named.sources or not restored.isdisjoint(named.not_lost):
        return None
    return named


def offsite_names(state: ClusterState, named: NamedVolumes) -> list[Sequence[str]]:
    """Return the volumes that need a snapshot, in lists of those that need one of one moment."""
    offsite = (source.names for source in named.sources if not source.on_nodes)
    return [groups.essential_volumes(state, names) or names for names in offsite]


def plan_restore(
    state: ClusterState,
    named: NamedVolumes,
    snapshots: Sequence[Mapping[str, OffsiteSnapshot]],
    wanted: WantedBackup,
    now: Timestamp,
) -> RestorePlan:
    """Plan to restore lost volumes; `snapshots` are those for each list of `offsite_names`.

    Raises:
        ClusterError: a volume cannot take its backup now.
    """
    plans = []
    for source in named.sources:
        if not source.on_nodes:
            continue
        lost = next(name for name in source.names if not node_with_data(state, name))
        chosen = best_place(state, lost, source.on_nodes)
        plans.append(own_backups.plan_lost(state, lost, chosen, wanted.options, now))
    plans += (_plan_offsite(state, together, wanted) for together in snapshots)
    plan = joined(plans)
    notes = [*plan.notes, *map(as_sentence, offers.about_passed_over(state, named.sources))]
    notes += (f"Volume {name} is not lost, and stays as it is." for name in named.not_lost)
    passed_over = [name for source in named.sources if source.newer for name in source.names]
    plan = plan._replace(notes=notes, passed_over=passed_over)
    return own_backups.with_rest(state, plan, now)


def _is_back(state: ClusterState, name: str) -> bool:
    """Whether a volume has its data on a node that is ready, or is about to begin empty there."""
    node = home_node(state, name)
    if node is None or node.status.state != "ready":
        return False
    return node.has_volume(name) or groups.is_unmade(state, name)


def _plan_offsite(
    state: ClusterState, chosen: Mapping[str, OffsiteSnapshot], wanted: WantedBackup
) -> RestorePlan:
    names = list(chosen)
    node = home_node(state, names[0])
    if node is None or node.status.state != "ready":
        node = node_for(state, names)
    lost = [name for name in names if not node_with_data(state, name)]
    check_lost(state, lost[0], names, node)
    parts = [
        part._replace(is_lost=part.volume in lost) for part in snapshot_parts(state, chosen, node)
    ]
    check_restorable(state, parts)
    note = (
        f"The off-site backup of {', '.join(names)} dates from {time_text(chosen[names[0]].at)}."
        " What was written since is not in it."
    )
    return RestorePlan(parts, [note], wanted.options)
