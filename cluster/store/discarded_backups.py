"""Finds the default backups of data that a user has deleted on purpose (`discarded_data`)."""

from cluster.model.volumes.volume import VolumeBackup
from cluster.store.backup_pins import keeps, pins_in
from cluster.store.state import ClusterState


def is_discarded(state: ClusterState, backup: VolumeBackup) -> bool:
    """Whether a backup goes with its data. One that a user has asked for stays for its time."""
    if state.cluster is None or not any(
        one.volume == backup.volume and backup.generation in one.generations
        for one in state.cluster.discarded_data
    ):
        return False
    home = state.cluster.volume_homes.get(backup.volume)
    if home is not None and home.descends_from(backup):  # it has been restored since
        return False
    return not any(pin.occasion == "manual" and keeps(pin, backup) for pin in pins_in(state))
