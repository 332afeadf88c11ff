"""Carries the log of a mounted SQLite file from Compose's container to the cluster, and back.

Under Compose the log lies in the container's own layer, and in the cluster in the file's volume.
On both ways it passes through the place beside the file on the server. The containers are stopped.
"""

import contextlib
import os
import posixpath
import shutil
import tarfile
import tempfile
from collections.abc import Iterable
from pathlib import Path

from stack.engine.connection import Connection
from stack.engine_api.sqlite_files import HEADER, LOG_SUFFIXES
from stack.errors import NotFound
from stack.features.migrate.containers import MountedFile


def take_logs(engine: Connection, files: Iterable[MountedFile]) -> None:
    """Copy the logs from containers to the server, where the node finds them beside their files."""
    for file in filter(_is_database, files):
        for suffix in LOG_SUFFIXES:
            with contextlib.suppress(NotFound):
                _download(engine, file, suffix)


def copy_logs_back(database: Path, local: str) -> None:
    """Put the logs of a volume's database beside its copy `local`.

    A missing log becomes an empty one, which is to replace the outdated log in the old container.
    """
    if not _has_header(local):
        return
    for suffix in LOG_SUFFIXES:
        log = Path(f"{database}{suffix}")
        copy = _log_of(local, suffix)
        copy.unlink(missing_ok=True)
        copy.touch(mode=Path(local).stat().st_mode)
        if log.is_file() and not log.is_symlink():
            shutil.copyfile(log, copy)


def return_logs(engine: Connection, files: Iterable[MountedFile]) -> None:
    """Move the logs beside files into their containers."""
    for file in filter(_is_database, files):
        for suffix in (one for one in LOG_SUFFIXES if _log_of(file.source, one).is_file()):
            _upload(engine, file, suffix)
            os.sync()
            _log_of(file.source, suffix).unlink()


def _download(engine: Connection, file: MountedFile, suffix: str) -> None:
    log = _log_of(file.source, suffix)
    route = f"/containers/{file.container_id}/archive"
    with tempfile.TemporaryDirectory(dir=log.parent) as scratch:
        packed = Path(scratch, "packed")
        with packed.open("wb") as received:
            received.writelines(engine.stream(route, {"path": file.target + suffix}))
        unpacked = Path(scratch, "unpacked")
        with tarfile.open(packed) as archive, unpacked.open("wb") as copy:
            member = archive.next()
            content = archive.extractfile(member) if member and member.isreg() else None
            if content is None:
                return
            shutil.copyfileobj(content, copy)
        _give_access_of(file.source, unpacked)
        os.sync()
        unpacked.rename(log)


def _upload(engine: Connection, file: MountedFile, suffix: str) -> None:
    log = _log_of(file.source, suffix)
    _give_access_of(file.source, log)
    directory, name = posixpath.split(file.target + suffix)
    with tempfile.TemporaryFile(dir=log.parent) as packed:
        with tarfile.open(fileobj=packed, mode="w") as archive:
            archive.add(log, name)
        packed.seek(0)
        chunks = iter(lambda: packed.read(tarfile.RECORDSIZE), b"")
        route = f"/containers/{file.container_id}/archive"
        _, stream = engine.begin("PUT", route, {"path": directory}, chunks=chunks)
        stream.close()


def _give_access_of(database: str, log: Path) -> None:
    """Give a log the owner and mode of its database, as SQLite does."""
    status = Path(database).stat()
    os.chown(log, status.st_uid, status.st_gid)
    shutil.copymode(database, log)


def _log_of(database: str, suffix: str) -> Path:
    return Path(f"{Path(database).resolve()}{suffix}")


def _is_database(file: MountedFile) -> bool:
    return _has_header(file.source)


def _has_header(path: str) -> bool:
    if not Path(path).is_file():
        return False
    with Path(path).open("rb") as file:
        return file.read(len(HEADER)) == HEADER
