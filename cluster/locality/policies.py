"""Reads which backups the volumes of a task are to get."""

from collections.abc import Iterator

from cluster.model.services.container import Mount
from cluster.model.tasks.anonymous_volumes import anonymous_mounts_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import mounts_of, volumes_of
from cluster.model.volumes.mount_policy import policy_of
from stack.engine_api.backup_policy import BackupPolicy


def policies_of(task: Task) -> Iterator[tuple[str, BackupPolicy]]:
    """Yield the volumes of a task that get backups, with the policy that it was made with.

    A preview gets no backups, but its volumes keep the command that reads another stack's dump.
    """
    for mount in (*mounts_of(task.spec), *_with_defaults(task)):
        if mount.volume_options is None:
            continue
        policy = policy_of(mount)
        if policy.is_wanted or policy.restore:
            yield from ((volume.name, policy) for volume in volumes_of(task, mount))


def _with_defaults(task: Task) -> tuple[Mount, ...]:
    """Return the mounts of a task's anonymous volumes, unless they follow a named one."""
    has_named = any(policy_of(mount).is_wanted for mount in mounts_of(task.spec))
    return () if has_named else anonymous_mounts_of(task)
