"""Records which data a restore or a load has given up, so that its backups can expire.

A *generation* of a volume's data lasts until that is replaced, and its *origin* is the backup that
it was restored from. Data that has vanished in another way gets no record, as nobody chose that.
`cluster.features.backups.rules.expiry` reads the records.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from cluster.locality.homes import homes_of, set_home
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import ReplacedData, VolumeBackup, VolumeHome
from cluster.store.transaction import Transaction

MAX_RECORDS: Final = 20
"""Of generations that have no backups on nodes any more, but may have off-site snapshots."""


def note_replaced(tx: Transaction, former: Mapping[str, VolumeHome], names: Iterable[str]) -> None:
    """Record that volumes with these `former` homes have got new data in this transaction."""
    for name in names:
        origin = homes_of(tx.state)[name].origin
        records = {record.generation: record for record in former[name].replaced}
        for new in _given_up(tx, former[name], origin):
            known = records.pop(new.generation, new)
            records[new.generation] = replace(
                new,
                used_ns=max(new.used_ns, known.used_ns),
                given_up_to=max(new.given_up_to, known.given_up_to),
            )
        if origin is not None and origin.generation in records:
            # If the new data is lost before its first backup, its origin is all that is left.
            source = records[origin.generation]
            records[origin.generation] = replace(source, kept_to=origin.taken_at)
        _write(tx, name, records.values())
        if former[name].has_default_backups:
            note_default_backups(tx, name)


def note_default_backups(tx: Transaction, name: str) -> None:
    """Record that no file has asked for the backups of a volume, so that they go with it."""
    if (home := homes_of(tx.state).get(name)) is not None:
        set_home(tx, name, replace(home, has_default_backups=True))


def note_copy(tx: Transaction, backup: VolumeBackup, *, is_of_replaced: bool) -> None:
    """Let a backup with a generation of its own expire, once no pin keeps it.

    It has the volume's present data, or with `is_of_replaced` the data that was replaced last.
    """
    home = homes_of(tx.state).get(backup.volume)
    if home is None:
        return
    record = ReplacedData(generation=backup.generation, at=tx.now, given_up_to=backup.taken_at)
    if is_of_replaced and home.replaced:
        record = replace(record, used_ns=home.replaced[-1].used_ns)
    # Data that was never backed up has the generation 0, and now has this one.
    others = (one for one in home.replaced if one.generation not in (0, backup.generation))
    _write(tx, backup.volume, [*others, record])


def _given_up(
    tx: Transaction, former: VolumeHome, origin: VolumeBackup | None
) -> list[ReplacedData]:
    """Return the records for a home's data and its origin, when it gets the data of `origin`."""
    began_at = max((record.at for record in former.replaced), default=0)
    began_at = min(began_at, former.generation or began_at)
    own = ReplacedData(
        generation=former.generation, at=tx.now, used_ns=tx.now - began_at, given_up_to=tx.now
    )
    records = [own]
    if earlier := former.origin:
        source = ReplacedData(
            generation=earlier.generation, at=tx.now, given_up_to=earlier.taken_at
        )
        records = [source, own]
    node = tx.state.node(former.node_id)
    if node is not None and node.status.state == "ready":
        return records
    # The data was lost. A node that is away may have a later backup, which nobody has declined.
    if origin is None:
        return [replace(record, kept_to=tx.now) for record in records]
    return [
        replace(record, given_up_to=Timestamp(min(record.given_up_to, origin.taken_at)))
        for record in records
    ]


def _write(tx: Transaction, name: str, records: Collection[ReplacedData]) -> None:
    """Store the records, the newest last; those of the briefest generations are forgotten first."""
    backups = (backup for node in tx.state.nodes.find("copy", name) for backup in node.backups)
    on_nodes = {backup.generation for backup in backups if backup.volume == name}
    past = (one for one in records if one.generation not in on_nodes and one.at != tx.now)
    # A generation counts for less the longer ago it has ended, as its snapshots are gone some day.
    ranked = sorted(past, key=lambda one: one.used_ns / abs(tx.now - one.at), reverse=True)
    kept = tuple(record for record in records if record not in ranked[MAX_RECORDS:])
    set_home(tx, name, replace(homes_of(tx.state)[name], replaced=kept))
