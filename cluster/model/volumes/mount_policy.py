"""Reads the backup policy of a volume from the labels of its mount."""

import msgspec

from cluster.model.services.container import Mount
from stack.engine_api.backup_policy import BackupPolicy, policy_in


def policy_of(mount: Mount) -> BackupPolicy:
    """Return the backup policy of a mount, or the default policy if its label is invalid.

    Stored services can have such labels, from before they were checked.
    """
    try:
        policy = policy_in(mount.volume_options.labels if mount.volume_options else None)
    except msgspec.DecodeError:
        return BackupPolicy()
    return BackupPolicy() if any(policy.problems()) else policy
