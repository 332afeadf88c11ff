"""Lets default backups go once a user has deleted their data, or has written ``backups: 0``.

Nobody has asked for these backups, so nobody must have to delete them. Those of data that has
vanished, or whose stack is only removed, stay. So do off-site snapshots, which no single mistake or
stolen token may destroy; the cluster only stops counting on them. `leader.discards` carries it out.

A volume's *home* is the record of the node with its data. A *pin* keeps backups (`pins`).
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from cluster.commands.stack_revisions import has_services
from cluster.features.backups.rules.groups import backed_up_names, backups_of, group_of
from cluster.features.backups.rules.offsite import offsite_of, write_offsite
from cluster.locality.homes import homes_of, node_with_data
from cluster.locality.restored import doubt_about
from cluster.locality.storage import Storage, storage_map, uses_of
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.backup_pin import BackupPin
from cluster.model.volumes.discarded_data import DiscardedData
from cluster.model.volumes.mount_policy import policy_of
from cluster.model.volumes.volume import VolumeBackup, VolumeHome
from cluster.store.backup_pins import data_rollback_of, pinned_backups, pins_in
from cluster.store.discarded_backups import is_discarded
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

_LATE_REPORT_NS: Final = 3600 * SECOND_NS
"""A record stays at least so long, as a node may yet report a backup that was under way."""


def note_removal(tx: Transaction, name: str, home: VolumeHome) -> None:
    """Record that a user has removed a volume that had this home."""
    if not home.has_default_backups or home.has_vanished or home.doubt is not None:
        return
    generations = _generations_of(home)
    assert tx.state.cluster is not None
    record = DiscardedData(volume=name, generations=generations, at=tx.now)
    tx.update(replace(tx.state.cluster, discarded_data=(*tx.state.cluster.discarded_data, record)))
    _unpin_for_removed_stacks(tx)
    _forget_snapshots(tx, name)


def tidy(tx: Transaction) -> None:
    """Free the backups of `declined_volumes`, and drop the records that have done their work."""
    for name in list(declined_volumes(tx.state)):
        _unpin(tx, name, _release_pins(tx.state, name))
        if group_of(tx.state, name) is None:
            _forget_snapshots(tx, name)
    if (cluster := tx.state.cluster) is not None:
        needed = (one for one in cluster.discarded_data if _is_needed(tx.state, one, tx.now))
        tx.update(replace(cluster, discarded_data=tuple(needed)))


def has_work(state: ClusterState) -> bool:
    """Whether there may be something to `tidy` or to remove."""
    has_records = state.cluster is not None and bool(state.cluster.discarded_data)
    return has_records or any(backups_of(state, name) for name in declined_volumes(state))


def declined_volumes(state: ClusterState) -> Iterator[str]:
    """Yield the volumes that have had default backups, and now say ``backups: 0``."""
    backed_up = backed_up_names(state)
    for name, home in homes_of(state).items():
        if home.has_default_backups and name not in backed_up and _is_declined(state, name):
            yield name


def is_unwanted(state: ClusterState, backup: VolumeBackup) -> bool:
    """Whether a stale backup goes as soon as no pin keeps it."""
    if is_discarded(state, backup):
        return True
    home = homes_of(state).get(backup.volume)
    if home is None or not home.has_default_backups:
        return False
    return backup.generation in _generations_of(home) and _is_declined(state, backup.volume)


def is_spare(state: ClusterState, backup: VolumeBackup) -> bool:
    """Whether a backup is a default one of a volume that a ready node still has."""
    home = homes_of(state).get(backup.volume)
    if home is None or not home.has_default_backups:
        return False
    return backup.generation in _generations_of(home) and _is_intact(state, backup.volume)


def _is_declined(state: ClusterState, name: str) -> bool:
    """Whether the mounts of an intact volume say ``backups: 0``, and none asks for backups."""
    storage = Storage("volume", name)
    storages = storage_map(state)
    policies = []
    for service in storages.group_of(storage).services:
        uses = (use for slot in storages.slots_of(service) for use in uses_of(service, slot))
        policies += [policy_of(use.mount) for use in uses if use.storage == storage]
    is_off = any(one.is_off for one in policies) and not any(one.backups for one in policies)
    return is_off and _is_intact(state, name)


def _is_intact(state: ClusterState, name: str) -> bool:
    return node_with_data(state, name) is not None and doubt_about(state, name) is None


def _generations_of(home: VolumeHome) -> tuple[int, ...]:
    """Return the generations of a home's data, and of what a restore or a load has given up."""
    given_up = (one.generation for one in home.replaced if one.given_up_to > one.kept_to)
    origin = home.origin.generation if home.origin is not None else 0
    return tuple(sorted({home.generation, origin, *given_up} - {0}))


def _unpin_for_removed_stacks(tx: Transaction) -> None:
    """Free discarded backups; only a deployed stack may roll back to them, as after ``up -V``."""

    def is_useless(pin: BackupPin, name: str) -> bool:
        backups = (backup for _, backup in pinned_backups(tx.state, pin, name))
        is_of_discarded = all(is_discarded(tx.state, backup) for backup in backups)
        return is_of_discarded and not has_services(tx.state, pin.stack)

    assert tx.state.cluster is not None
    for name in sorted({record.volume for record in tx.state.cluster.discarded_data}):
        _unpin(tx, name, [pin for pin in _release_pins(tx.state, name) if is_useless(pin, name)])


def _release_pins(state: ClusterState, name: str) -> list[BackupPin]:
    """Return the pins of a volume that no user has asked for, and that no rollback is using."""
    own = (pin for pin in pins_in(state) if name in pin.moments and pin.occasion != "manual")
    return [pin for pin in own if data_rollback_of(state, pin.stack) is None]


def _unpin(tx: Transaction, name: str, pins: list[BackupPin]) -> None:
    """Take a volume out of pins. A rollback to one of them then says that it lacks the volume."""
    kept = []
    for pin in pins_in(tx.state):
        moments = {other: at for other, at in pin.moments.items() if other != name}
        optional = tuple(sorted({*pin.optional, name}))
        if pin not in pins:
            kept.append(pin)
        elif moments:
            kept.append(replace(pin, moments=moments, optional=optional))
    assert tx.state.cluster is not None
    tx.update(replace(tx.state.cluster, backup_pins=tuple(kept)))


def _forget_snapshots(tx: Transaction, name: str) -> None:
    if (setting := offsite_of(tx.state)) is not None:
        saved = {other: last for other, last in setting.saved.items() if other != name}
        write_offsite(tx, replace(setting, saved=saved))


def _is_needed(state: ClusterState, record: DiscardedData, now: Timestamp) -> bool:
    backups = backups_of(state, record.volume)
    has_backups = any(backup.generation in record.generations for backup in backups)
    return has_backups or 0 <= now - record.at < _LATE_REPORT_NS
