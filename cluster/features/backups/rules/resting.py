"""Decides which resting data is backed up, and where; `leader.resting_backups` carries it out.

Data *rests* while no container uses it: in an *aside*, the volume with what a restore has replaced,
or in a volume of a removed stack. Its backup is a generation of its own, which only its *pin* keeps
(`pins`). An aside is pinned first, with the time in its name, and removed once it has its backup.
So any leader can tell what is left to do, and an undo finds the data in one place or the other.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from cluster.features.backups.rules import keepers, pins
from cluster.features.backups.rules.groups import group_of
from cluster.features.volumes.asides import (
    ASIDE_NS,
    Aside,
    asides_on,
    replaced_data,
    set_aside_together,
)
from cluster.locality.exchanges import exchanges_in
from cluster.locality.homes import homes_of
from cluster.locality.left_volumes import aside_name
from cluster.model.nodes.node import Node
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.model.units import Timestamp
from cluster.model.volumes.backup_pin import RESTING_PREFIX, BackupPin
from cluster.store.backup_pins import pinned_backups, pins_in
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

_NEWEST_PINS: Final = 2
"""Of a volume's pins without a revision, so many stay beside the oldest, as with its asides."""


class Keepers(NamedTuple):
    """The nodes that may get a backup, the best first, and how many of them should."""

    nodes: Sequence[Node]
    wanted: int


def keepers_of(state: ClusterState, name: str, source: Node) -> Keepers:
    """Return the nodes for a backup. Without a policy, the data goes only where it has been."""
    group = group_of(state, name)
    if group is not None:
        return Keepers(keepers.requested_targets(state, group, source), max(1, group.backups))
    sent_to = homes_of(state)[name].keepers if name in homes_of(state) else ()
    former = (node for node in state.nodes.find("copy", name) if node.id in sent_to)
    others = [node for node in former if node.accepts_tasks and node.id != source.id]
    return Keepers([*others, source], 1)


def aside_of(state: ClusterState, pin: BackupPin, name: str) -> Aside | None:
    """Return the aside that a pin names for one of its volumes, if the volume's node has it."""
    home = homes_of(state).get(name)
    if not pin.is_of_resting_data or home is None:
        return None
    wanted = aside_name(name, pin.moments[name])
    named = (aside for aside in asides_on(state.nodes) if aside.name == wanted)
    return next((aside for aside in named if aside.node.id == home.node_id), None)


def is_backed_up(state: ClusterState, pin: BackupPin, name: str) -> bool:
    """Whether a ready node has an intact backup of a pin's volume."""
    copies = pinned_backups(state, pin, name)
    return any(node.status.state == "ready" and not backup.is_damaged for node, backup in copies)


def pinned_asides(state: ClusterState) -> Iterator[tuple[BackupPin, Aside]]:
    """Yield the asides that are to be replaced by backups now, each after its pin."""
    exchanged = {exchange.volume for exchange in exchanges_in(state)}  # the aside may be empty yet
    for pin in pins_in(state):
        for name in sorted(pin.moments.keys() - exchanged):
            aside = aside_of(state, pin, name)
            if aside is None or aside.node.status.state != "ready":
                continue
            if not is_mounted(state, aside.name):
                yield pin, aside


def unpinned_asides(state: ClusterState) -> list[Aside]:
    """Return the asides of restores that lie beside a volume with backups, and have no pin."""
    homes = homes_of(state)
    resting = (pin for pin in pins_in(state) if pin.is_of_resting_data)
    pinned = {aside_name(name, at) for pin in resting for name, at in pin.moments.items()}
    return [
        aside
        for aside in asides_on(state.nodes)
        if aside.until and aside.name not in pinned and aside.former in homes
        if homes[aside.former].node_id == aside.node.id and group_of(state, aside.former)
    ]


def volumes_to_settle(state: ClusterState) -> set[str]:
    """Return the volumes with a pinned aside, or with an aside that may keep their backups out."""
    offsite = state.cluster.offsite if state.cluster is not None else None
    failing = {name for name, home in homes_of(state).items() if home.backup_error}
    if offsite is not None:
        failing.update(name for name, saved in offsite.saved.items() if saved.error)
    names = {aside.former for _, aside in pinned_asides(state)}
    if failing:
        names |= failing & {aside.former for aside in unpinned_asides(state)}
    return names


def pin_asides(tx: Transaction, aside: Aside, new_id: str) -> None:
    """Pin all asides of one restore, for as long as they would have stayed.

    Raises:
        ClusterError: as `set_aside_together`.
    """
    if pin_to_undo(tx.state, aside.name) is not None:
        return
    together = [one.former for one in set_aside_together(tx.state, aside.name) if one.until]
    pin = BackupPin(
        id=RESTING_PREFIX + new_id,
        occasion="rollback",
        made_at=Timestamp(aside.until - ASIDE_NS),
        until=aside.until,
        stack=stack_of(aside.labels),
    )
    pin_without_revision(tx, pin, together)


def pin_without_revision(tx: Transaction, pin: BackupPin, names: Sequence[str]) -> None:
    """Pin volumes at the time of the pin. Repeating that must not fill a disk."""
    pins.pin_volumes(tx, pin, names, pin.made_at)
    alike = [
        other.id
        for other in pins_in(tx.state)
        if other.is_of_resting_data and not other.revision_id and other.occasion == pin.occasion
        if not other.moments.keys().isdisjoint(names)
    ]
    pins.drop_pins(tx, alike[1:-_NEWEST_PINS])


def pin_to_undo(state: ClusterState, name: str) -> BackupPin | None:
    """Return the pin of an aside, or of a volume's last restore, if that has one."""
    pinned = {
        aside_name(volume, at): pin
        for pin in pins_in(state)
        if pin.is_of_resting_data and pin.occasion == "rollback"
        for volume, at in pin.moments.items()
        if name in (volume, aside_name(volume, at))
    }
    present = (aside.name for aside in replaced_data(state) if aside.former == name)
    return pinned.get(max((*pinned, *present), default=""))


def is_mounted(state: ClusterState, name: str) -> bool:
    """Whether a service mounts a volume, whose data then does not rest."""
    return any(name in volumes_of_service(service) for service in state.services)
