"""Finds the pins of backups in the state (`backup_pin`), for revisions and stacks."""

from collections.abc import Sequence

from cluster.model.nodes.node import Node
from cluster.model.stack import StackRevision
from cluster.model.volumes.backup_pin import BackupPin, DataRollback
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.state import ClusterState


def pins_in(state: ClusterState) -> Sequence[BackupPin]:
    """Return all pins, the oldest first."""
    return state.cluster.backup_pins if state.cluster is not None else ()


def pins_of_revision(state: ClusterState, revision: StackRevision) -> list[BackupPin]:
    """Return the pins of a revision whose backups the nodes still have, the oldest first."""
    own = (pin for pin in pins_in(state) if pin.revision_id == revision.id)
    return [pin for pin in own if has_backups(state, pin)]


def has_backups(state: ClusterState, pin: BackupPin) -> bool:
    """Whether each volume of a pin has its backup on some node; a user may have removed one."""
    return all(pinned_backups(state, pin, name) for name in pin.moments)


def pinned_backups(
    state: ClusterState, pin: BackupPin, name: str
) -> list[tuple[Node, VolumeBackup]]:
    """Return the backups that a pin keeps of one of its volumes, each with its node."""
    keepers = state.nodes.find("copy", name)
    every = ((node, backup) for node in keepers for backup in node.backups)
    return [
        (node, backup) for node, backup in every if backup.volume == name and keeps(pin, backup)
    ]


def keeps(pin: BackupPin, backup: VolumeBackup) -> bool:
    """Whether a pin keeps a backup. A backup without a generation was sent by no leader."""
    moment = pin.moments.get(backup.volume)
    if pin.is_of_resting_data:  # the volume itself may have had other data at that moment
        return backup.generation == moment
    return moment is not None and bool(backup.generation) and backup.shows(moment)


def data_rollback_of(state: ClusterState, name: str) -> DataRollback | None:
    """Return the rollback with data that a stack has begun and not finished."""
    stack = state.stack_by_name(name)
    if stack is None or stack.data_rollback is None:
        return None
    return stack.data_rollback if stack.data_rollback.left_revision == stack.revision else None
