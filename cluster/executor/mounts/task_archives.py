"""Opens the archives of a task's project files, and works with them outside the event loop.

`read_only_paths` and `volume_fills` use it. Any holder of a deploy token can send an archive, so
the number and the size of a task's files are limited.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from cluster.errors import InvalidArgument
from cluster.executor.mounts.large_paths import Blobs, OpenedFiles, opened_files
from cluster.executor.mounts.mounted_files import TaskSource
from cluster.model.ids import SecretId
from cluster.model.tasks.task import Task
from stack.engine_api.project_files import Archive, TaskLimit, size_of, unpack_archive
from stack.engine_api.wording import BINARY, format_size

Archives = Mapping[str, OpenedFiles]
"""By the target of their secret; "" is an archive without entries."""

_MOST_THREADS: Final = 8
"""They are not asyncio's default threads, since each may wait for a download for minutes."""

_threads = ThreadPoolExecutor(_MOST_THREADS, "project-files")


@contextlib.asynccontextmanager
async def opened_archives(
    task: Task, source: TaskSource, targets: Iterable[str], blobs: Blobs | None, limit: TaskLimit
) -> AsyncIterator[Archives]:
    """Unpack the task's secrets with these targets, each once.

    Raises:
        Unavailable: one has not arrived yet; retry.
        ClusterError: there is no such secret, it is no archive, or together they exceed the limit.
    """
    archives: dict[str, OpenedFiles] = {}
    entries = 0
    size_bytes = 0
    async with contextlib.AsyncExitStack() as stack:
        for target in sorted(set(targets)):
            archive = await _unpacked(task, source, target) if target else Archive()
            files = await stack.enter_async_context(opened_files(archive, blobs))
            archives[target] = files
            entries += len(files.archive.entries)
            size_bytes += sum(map(size_of, files.archive.entries))
            if entries > limit.entries or size_bytes > limit.size_bytes:
                raise InvalidArgument(
                    f"the {limit.paths} of a task may have {limit.entries} files and "
                    f"{limit.size_bytes >> 20} MiB together, and this one has at least {entries} "
                    f"and {format_size(size_bytes, BINARY)}: copy some into the image"
                )
        yield archives


async def in_thread[T](work: Callable[[], T], archives: Archives) -> T:
    """Do blocking work with archives. If this is cancelled, it still waits for the work to end."""
    running = asyncio.wrap_future(_threads.submit(work))
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        for files in archives.values():
            files.abort()
        await asyncio.wait({running})  # a transfer takes a volume when its task has ended
        running.exception()  # or asyncio would log that the exception was never retrieved
        raise


async def _unpacked(task: Task, source: TaskSource, target: str) -> Archive:
    secrets = task.spec.container_spec.secrets if task.spec.container_spec else ()
    for secret in secrets:
        if secret.file is not None and secret.file.name == target:
            data = source.secret(SecretId(secret.secret_id), secret.secret_name).data
            with InvalidArgument.wraps(f"secret {secret.secret_name}", ValueError):
                return await asyncio.wrap_future(_threads.submit(unpack_archive, data))
    raise InvalidArgument(f"the service has no secret with the target {target}")
