"""Moves the files of a database from the layer of a container that has ended to their volume.

`mounted_databases` calls this module. The files come from an export of the container, because the
engine copies single files only while all mounts of the container still exist.
"""

import asyncio
import io
import os
import posixpath
import shutil
import tarfile
from collections.abc import AsyncIterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import Final

from cluster.engine.engine import Engine
from cluster.errors import NotFound
from cluster.executor.sqlite.file_mounts import FileMount
from cluster.model.spec_struct import Json
from cluster.system.durable_files import sync_entries
from stack.engine_api.sqlite_files import LOG_SUFFIXES
from stack.engine_api.volume_markers import RESCUED_FILES

_PERMISSIONS: Final = 0o666
_TICK_S: Final = 1.0
"""A file that is newer than a container's end by less than this may still be its own work."""


async def rescue(
    engine: Engine, container: Json, mount: FileMount, top: Path, *, with_database: bool
) -> None:
    """Put the logs beside the database in the directory `top`, unless that has been used since.

    `with_database` is for a container that has replaced its link by a new database.

    Raises:
        OSError: the volume cannot be written.
        ClusterError: the engine has failed.
    """
    suffixes = ("", *LOG_SUFFIXES) if with_database else LOG_SUFFIXES
    changed = await engine.changed_paths(container["Id"])
    names = {mount.target + one: mount.path + one for one in suffixes}
    names = {path: name for path, name in names.items() if path in changed}
    if not names or await _is_outdated(engine, container, mount, top):
        return
    async with engine.export(container["Id"]) as chunks:
        stream = _BlockingStream(chunks, asyncio.get_running_loop())
        await asyncio.to_thread(_stage, stream, names, top.with_name(RESCUED_FILES))
    await asyncio.to_thread(_put_in_place, top, mount.path)


async def _is_outdated(engine: Engine, container: Json, mount: FileMount, top: Path) -> bool:
    """Whether a database was replaced or opened after a container's end; its log would ruin it."""
    ended = datetime.fromisoformat(container["State"]["FinishedAt"])
    if (top / mount.path).lstat().st_ctime > ended.timestamp() + _TICK_S:
        return True
    for listed in await engine.list_containers({"volume": [mount.volume]}):
        try:
            other = await engine.inspect(listed["Id"])
        except NotFound:
            continue
        writes = any(one.get("Name") == mount.volume and one["RW"] for one in other["Mounts"])
        is_later = datetime.fromisoformat(other["State"]["StartedAt"]) > ended
        if writes and is_later and other["Id"] != container["Id"]:
            return True
    return False


class _BlockingStream(io.RawIOBase):
    """Lets a thread read the chunks that the event loop receives."""

    def __init__(self, chunks: AsyncIterator[bytes], loop: asyncio.AbstractEventLoop) -> None:
        self._chunks = chunks
        self._loop = loop

    def read(self, _size: int = -1, /) -> bytes:
        """Return the next chunk, whatever its size; `tarfile` buffers a stream by itself."""
        return asyncio.run_coroutine_threadsafe(self._next_chunk(), self._loop).result()

    async def _next_chunk(self) -> bytes:
        return await anext(self._chunks, b"")


def _stage(export: io.RawIOBase, names: Mapping[str, str], staging: Path) -> None:
    """Write regular files of an export to a new directory; `names` are by their paths."""
    shutil.rmtree(staging, ignore_errors=True)
    staging.mkdir()
    missing = dict(names)
    with tarfile.open(fileobj=export, mode="r|") as archive:
        for member in archive:
            name = missing.pop(posixpath.join("/", member.name), "")
            content = archive.extractfile(member) if name and member.isreg() else None
            if content is not None:
                with (staging / name).open("wb") as file:
                    shutil.copyfileobj(content, file)
                    file.flush()
                    os.fchown(file.fileno(), member.uid, member.gid)
                    os.fchmod(file.fileno(), member.mode & _PERMISSIONS)
                    os.fsync(file.fileno())
            if not missing:
                break


def _put_in_place(top: Path, database: str) -> None:
    """Rename the staged files into the volume.

    A new database comes last. If the process dies before that, the next one repeats the rescue.
    """
    staging = top.with_name(RESCUED_FILES)
    has_database = (staging / database).exists()
    for name in (database + suffix for suffix in LOG_SUFFIXES):
        if (staging / name).exists():
            (staging / name).rename(top / name)
        elif has_database:
            (top / name).unlink(missing_ok=True)
    if has_database:
        (staging / database).rename(top / database)
    sync_entries(top)
    staging.rmdir()
