"""Plans to undo a restore, by bringing back the data that it has set aside.

An undo is itself a restore, so the data that it replaces is set aside in turn. Data that has
become a backup since (`resting`) comes back from that.
"""

from collections.abc import Set
from shlex import quote
from typing import Final

from cluster.errors import FailedPrecondition
from cluster.features.backups.rules.data_rollbacks import parts_of
from cluster.features.backups.rules.offsite import labels_of
from cluster.features.backups.rules.resting import pin_to_undo
from cluster.features.backups.rules.restore_plan import RestoreOptions, RestorePart, RestorePlan
from cluster.features.volumes.asides import Aside, set_aside_together
from cluster.features.volumes.rules import companions, reported_labels, why_not_on
from cluster.locality.homes import home_node, left_volumes
from cluster.store.backup_pins import pinned_backups
from cluster.store.state import ClusterState

_STOP: Final = "The services that use it stop for a moment."


def plan_undo(state: ClusterState, name: str, options: RestoreOptions) -> RestorePlan:
    """Plan to undo the restore that has made the volume `name`, or the last one of that volume.

    Raises:
        ClusterError: as `set_aside_together`, or the services could not run with the data.
    """
    pin = pin_to_undo(state, name)
    if pin is not None and any(pinned_backups(state, pin, volume) for volume in pin.moments):
        lack = (
            f"The data of {', '.join(sorted(pin.moments))} comes back from the backup of what that"
            " restore has replaced, and lacks what was written since."
        )
        return RestorePlan(parts_of(state, pin), [lack, _STOP], options)
    found = set_aside_together(state, name)
    names = {aside.former for aside in found}
    parts = []
    notes = []
    for aside in found:
        volume = aside.former
        there = aside.node.shown_name
        labels = reported_labels(state, volume) or labels_of(state, volume)
        parts.append(RestorePart(volume, aside.node, labels, aside))
        notes.append(
            f"Volume {volume} on {there} gets back the data in {aside.name}, which lacks what was"
            " written since."
        )
        home = home_node(state, volume)
        if home is not None and home.id != aside.node.id:
            _check_can_return(state, aside, names)
            notes.append(f"Its services move, and its data on {home.shown_name} is set aside.")
    notes += (
        f"Volume {left.name} stays as it is, as {node.shown_name} has not set it aside yet."
        for left, node in left_volumes(state)
        if left.aside.endswith(found[0].stamp) and left.name not in names
    )
    if any(state.nodes.find("copy", volume) for volume in names):
        notes.append(
            "The backups on nodes stay for a week, as stale ones, and --id can restore them."
        )
    return RestorePlan(parts, [*notes, _STOP], options)


def _check_can_return(state: ClusterState, aside: Aside, restored: Set[str]) -> None:
    """Check that the services of a volume can follow it to the node with its former data."""
    name = aside.former
    there = aside.node.shown_name
    if reason := why_not_on(state, aside.node, [name]):
        raise FailedPrecondition(f"the former data of volume {name} is on {there}, but {reason}")
    for other in companions(state, name):
        if other not in restored and home_node(state, other) != aside.node:
            raise FailedPrecondition(
                f"the former data of volume {name} is on {there}, but its services need {other}",
                f"run `stack volume move {name} {quote(there)}` first",
            )
