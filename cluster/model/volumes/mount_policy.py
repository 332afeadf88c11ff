"""Reads the backup policy of a volume from the labels of its mount."""

from typing import Final

import msgspec

from cluster.model.services.container import Mount
from stack.engine_api.backup_policy import BackupPolicy, policy_in

DEFAULT_POLICY: Final = BackupPolicy(
    backups=1, every_s=300, max_pause_s=5, verify=False, before_deploy=True
)
"""For data without a policy; `cluster.features.backups.rules.default_policy` says which."""


def policy_of(mount: Mount) -> BackupPolicy:
    """Return the backup policy of a mount, which asks for nothing if its label is invalid.

    Stored services can have such labels, from before they were checked.
    """
    try:
        policy = policy_in(mount.volume_options.labels if mount.volume_options else None)
    except msgspec.DecodeError:
        return BackupPolicy()
    return BackupPolicy() if any(policy.problems()) else policy
