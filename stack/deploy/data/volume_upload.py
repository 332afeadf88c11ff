"""Packs a local file or directory as the archive of a volume, and uploads archives to the cluster.

`first_fills` packs and uploads. ``stack volume load`` uploads an archive that the user has made.
"""

import contextlib
import os
import stat
import tarfile
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from stack.engine.client import EngineClient
from stack.engine_api.volume_archive import END_OF_TAR, ArchiveWriter
from stack.errors import StackError, Unavailable

CHUNK_BYTES: Final = 1 << 20
"""Small enough to renew the lease of a deployment between two chunks on a slow line."""

_KINDS: Final = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
}


class LocalFile(NamedTuple):
    """A file, directory or link; a change of its content or status changes `changed_ns`."""

    name: str  # in the volume
    path: str
    mode: int
    uid: int
    gid: int
    size_bytes: int
    modified_ns: int
    changed_ns: int
    inode: tuple[int, int] | None  # if it has several names


class FileChanged(ValueError):
    """A file has changed while its directory was read; the message is its path."""


def local_files(
    source: str, without: Collection[str] = (), deployer: tuple[int, int] | None = None
) -> Iterator[LocalFile]:
    """Yield what a file or directory gives to a volume: no sockets, devices, pipes or ``.git``.

    What belongs to the `deployer`, by default the user of this process, is yielded as root's. A
    node gives that to the container's user.

    Raises:
        OSError: something cannot be read.
    """
    top = Path(source)
    user, group = deployer or (os.getuid(), os.getgid())
    waiting = [("." if top.is_dir() else top.name, str(top.resolve()))]
    while waiting:
        name, path = waiting.pop()
        if name.removeprefix("./") in without:
            continue
        found = os.lstat(path)
        is_file = stat.S_ISREG(found.st_mode)
        if stat.S_ISDIR(found.st_mode):
            names = sorted(set(os.listdir(path)) - {".git"}, reverse=True)  # noqa: PTH208
            waiting += ((f"{name}/{one}", f"{path}/{one}") for one in names)
        elif is_file:
            os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))
        if stat.S_IFMT(found.st_mode) in _KINDS:
            inode = (found.st_dev, found.st_ino) if is_file and found.st_nlink > 1 else None
            file = LocalFile(
                name=name,
                path=path,
                mode=found.st_mode,
                uid=found.st_uid,
                gid=found.st_gid,
                size_bytes=found.st_size if is_file else 0,
                modified_ns=found.st_mtime_ns,
                changed_ns=found.st_ctime_ns,
                inode=inode,
            )
            yield _as_roots(file, group) if file.uid == user else file


def _as_roots(file: LocalFile, own_group: int) -> LocalFile:
    mode = file.mode & ~stat.S_ISUID  # or the user's program would run as root
    return file._replace(uid=0, gid=0 if file.gid == own_group else file.gid, mode=mode)


def archive_chunks(files: list[LocalFile], again: Iterator[LocalFile]) -> Iterator[bytes]:
    """Yield the archive of some `local_files` in chunks.

    `again` is a lazy second listing, which is read after the last file. The archive gets its
    closing checksum only if both listings are equal, so a complete archive shows the files at one
    moment.

    Raises:
        FileChanged: a file has changed, appeared or vanished.
        OSError: a file cannot be read.
    """
    written = ArchiveWriter()
    chunk = bytearray()
    try:
        for data in _tar(files):
            written.add(data)
            chunk += data
            if len(chunk) >= CHUNK_BYTES:
                yield bytes(chunk)
                chunk.clear()
        if changed := set(files).symmetric_difference(again):
            raise FileChanged(max(changed).path)  # the file rather than its directory
    except FileNotFoundError as error:
        raise FileChanged(error.filename) from None
    yield bytes(chunk) + written.trailer()


def _tar(files: list[LocalFile]) -> Iterator[bytes]:
    """Yield the pieces of a tar archive; a single file is put into a directory of its own."""
    if files[0].name != ".":
        yield _header(files[0]._replace(name=".", mode=stat.S_IFDIR | 0o755, size_bytes=0)).tobuf()
    first_names: dict[tuple[int, int], str] = {}  # by inode; further names become hard links
    for file in files:
        header = _header(file)
        if header.issym():
            header.linkname = os.readlink(file.path)  # noqa: PTH115 (which would normalize it)
        elif file.inode:
            first_name = first_names.setdefault(file.inode, file.name)
            if first_name != file.name:
                header.type = tarfile.LNKTYPE
                header.linkname = first_name
                header.size = 0
        yield header.tobuf()
        if header.size:
            yield from _content(file)
            yield bytes(-header.size % tarfile.BLOCKSIZE)  # pads the last block
    yield END_OF_TAR


def _content(file: LocalFile) -> Iterator[bytes]:
    """Yield the content of a file; raise `FileChanged` if it is no longer as it was listed."""
    left_bytes = file.size_bytes
    with Path(file.path).open("rb") as opened:
        while left_bytes:
            data = opened.read(min(left_bytes, CHUNK_BYTES))
            if not data:
                raise FileChanged(file.path)
            left_bytes -= len(data)
            yield data
        if os.fstat(opened.fileno()).st_ctime_ns != file.changed_ns:
            raise FileChanged(file.path)


def _header(file: LocalFile) -> tarfile.TarInfo:
    header = tarfile.TarInfo(file.name)
    header.type = _KINDS[stat.S_IFMT(file.mode)]
    header.mode = stat.S_IMODE(file.mode)
    header.size = file.size_bytes
    header.mtime = file.modified_ns // 10**9
    header.uid = file.uid
    header.gid = file.gid
    return header


def send_archive(client: EngineClient, job_id: str, chunks: Iterable[bytes]) -> None:
    """Send an archive; if reading it fails, the job ends too, and drops what it has got."""
    offset = 0
    try:
        try:
            for data in chunks:
                client.send_volume_data(job_id, offset, data, is_end=False)
                offset += len(data)
        except ValueError, OSError, KeyboardInterrupt:
            with contextlib.suppress(StackError):
                client.send_volume_data(job_id, offset + 1, b"", is_end=True)  # a gap fails the job
            raise
        client.send_volume_data(job_id, offset, b"", is_end=True)
    except Unavailable:  # the job knows why
        if not client.volume_job(job_id)["Error"]:
            raise
