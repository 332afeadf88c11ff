"""Reads which backups the volumes of a mount or a task are to get."""

from collections.abc import Iterator

import msgspec

from cluster.model.container import Mount
from cluster.model.task import Task
from cluster.model.volume_mounts import mounts_of, volumes_of
from stack.engine_api.backup_policy import BackupPolicy, policy_in


def policy_of(mount: Mount) -> BackupPolicy:
    """Return the policy of a mount; earlier releases have stored any label unchecked."""
    try:
        policy = policy_in(mount.volume_options.labels if mount.volume_options else None)
    except msgspec.DecodeError:
        return BackupPolicy()
    return BackupPolicy() if any(policy.problems()) else policy


def policies_of(task: Task) -> Iterator[tuple[str, BackupPolicy]]:
    """Yield the volumes of a task that get backups, with the policy that it was made with."""
    for mount in mounts_of(task.spec):
        if mount.volume_options is not None and (policy := policy_of(mount)).is_wanted:
            yield from ((volume.name, policy) for volume in volumes_of(task, mount))
