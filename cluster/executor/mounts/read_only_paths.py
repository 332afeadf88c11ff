"""Brings a task's secrets, configs and read-only paths of the project into memory, for `container`.

`task_archives` unpacks the paths, `project_files` says what is mounted, and `task_files` writes it.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from cluster.engine.engine import Engine
from cluster.executor.fills.container_users import ContainerUsers
from cluster.executor.mounts.large_paths import Blobs
from cluster.executor.mounts.mounted_files import MountedFile, TaskSource
from cluster.executor.mounts.project_files import mounted_trees
from cluster.executor.mounts.task_archives import Archives, in_thread, opened_archives
from cluster.executor.mounts.task_files import Mounted, TaskFiles
from cluster.model.ids import SecretId
from cluster.model.spec_struct import Json
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.model.units import MIB_BYTES, Timestamp
from stack.engine_api.project_files import READ_ONLY_OF_TASK

_FEW_FILES: Final = 32
"""So many small files are written in the event loop, and need not wait for a thread."""


async def write_files(
    task: Task,
    plain: Sequence[MountedFile],
    source: TaskSource,
    files: TaskFiles,
    blobs: Blobs | None,
) -> list[Json]:
    """Write the secrets and configs, which are `plain`, and the paths; return their mounts.

    Raises:
        Unavailable: something has not arrived yet; retry.
        ClusterError: they cannot be written; the message says why.
    """
    targets = [one.archive for one in extensions_of(task.spec).container.project_files]
    is_little = len(plain) <= _FEW_FILES and sum(len(one.content) for one in plain) <= MIB_BYTES
    if is_little and not targets:
        return _write(task, plain, {}, {}, files)
    try:
        async with opened_archives(task, source, targets, blobs, READ_ONLY_OF_TASK) as archives:
            times = _creation_times(task, source)
            return await in_thread(partial(_write, task, plain, archives, times, files), archives)
    except BaseException:
        files.discard(task.id)  # or the next attempt might use the incomplete files
        raise


async def give_private_files(
    task: Task, container_id: str, engine: Engine, files: TaskFiles, users: ContainerUsers
) -> None:
    """Make a created container's user the owner of each private file that has its own mount."""
    if private := files.private_mounts(task.id):
        container = await engine.inspect(container_id)
        root = files.rules.root_of(task)
        for target, user in (await users.at(container, tuple(private), root)).items():
            if user.of_keys != root:  # root reads them anyway, and may become their owner
                files.give(task.id, private[target], user.of_keys)


def _creation_times(task: Task, source: TaskSource) -> dict[str, Timestamp]:
    """Return when each secret of a task was created, by its target."""
    return {
        secret.file.name: source.created_at(SecretId(secret.secret_id))
        for secret in task.spec.container.secrets
        if secret.file is not None
    }


def _write(
    task: Task,
    plain: Sequence[MountedFile],
    archives: Archives,
    times: Mapping[str, Timestamp],
    files: TaskFiles,
) -> list[Json]:
    mounted: list[Mounted] = [*plain, *mounted_trees(task, archives, plain, times)]
    if mounted:
        is_mapped = extensions_of(task.spec).container.userns_mode != "host"
        files.write(task.id, mounted, is_mapped=is_mapped)
    return files.mounts(task.id, mounted)
