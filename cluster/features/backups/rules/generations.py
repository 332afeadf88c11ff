"""Decides which earlier backups a new one may replace; `leader.freezes` asks for each volume.

A volume's *home* records the node with its data. A *generation* of the data lasts until it is
replaced, as by a restore. A backup replaces only those of its own generation.
"""

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, Unavailable
from cluster.features.backups.rules.groups import (
    backed_up_names,
    backup_sets,
    is_current,
)
from cluster.locality.homes import homes_of, set_home
from cluster.locality.restored import check_certain
from cluster.model.ids import NodeId
from cluster.model.volume import (
    FrozenVolume,
    VolumeBackup,
    VolumeHome,
)
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.anonymous_volumes import is_anonymous


def check_replaced(state: ClusterState, name: str) -> None:
    """Check that the stale backups of a volume that asks for backups are not its only ones.

    Raises:
        FailedPrecondition: the volume has no undamaged backup of its present data.
    """
    is_good = (not kept.backups[0].is_damaged for kept in backup_sets(state, [name]))
    if name in backed_up_names(state) and not any(is_good):
        raise FailedPrecondition(
            f"volume {name} has no newer backup, so the stale ones are its last: run `stack backup"
            f" run {name}` first, or remove all with `stack backup rm {name}`"
        )


def accept(
    tx: Transaction, before: VolumeHome, frozen: FrozenVolume, backup: VolumeBackup
) -> VolumeBackup:
    """Complete the record of a backup, and store the generation of its data in the home.

    `before` is the volume's home at the time when its snapshot was taken. Data that was never
    backed up begins a generation, and so does a directory that was made anew.

    Raises:
        ClusterError: the data must not replace the backups.
    """
    name = backup.volume
    check_certain(tx.state, name)
    home = check_home(tx.state, name, before.node_id, before.generation)
    if home.mark not in ("", frozen.mark):
        home = replace(home, generation=0, origin=None)
    full = (kept for node in tx.state.nodes for kept in node.backups if not kept.is_empty)
    is_emptied = frozen.is_empty and any(b.volume == name and is_current(b, home) for b in full)
    # An anonymous volume is often a cache, which must not stop the backups of its group.
    if is_emptied and not is_anonymous(name, backup.labels):
        raise FailedPrecondition(
            f"volume {name} is empty, so its backups stay as they are: restore one of `stack backup"
            f" ls {name}`, or write a file to the volume if it is meant to be empty"
        )
    home = replace(home, generation=home.generation or backup.taken_at, mark=frozen.mark)
    set_home(tx, name, home)
    facts = {"size_bytes": frozen.size_bytes, "digest": frozen.digest, "is_empty": frozen.is_empty}
    return replace(backup, generation=home.generation, **facts)


def check_home(state: ClusterState, name: str, node_id: NodeId, generation: int) -> VolumeHome:
    """Return the home of a volume.

    Raises:
        Unavailable: it has data of another generation by now, or on another node.
    """
    home = homes_of(state).get(name)
    if home is None or (home.node_id, home.generation) != (node_id, generation):
        raise Unavailable(f"volume {name} was moved or replaced meanwhile")
    return home
