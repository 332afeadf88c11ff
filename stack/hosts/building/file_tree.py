"""Holds the files of a package in memory, and reads and writes them as archives."""

import gzip
import hashlib
import io
import re
import tarfile
import zipfile
from typing import NamedTuple


class File(NamedTuple):
    """A file of a package, or a link to `target`."""

    content: bytes = b""
    is_program: bool = False
    target: str = ""


Tree = dict[str, File]
"""Files by their relative paths. Directories have no entries."""


def below(directory: str, tree: Tree) -> Tree:
    """Return the same files inside a directory."""
    return {f"{directory}/{name}": file for name, file in tree.items()}


def unzipped(content: bytes) -> Tree:
    """Return the files of a zip archive, such as a wheel."""
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        names = [name for name in archive.namelist() if not name.endswith("/")]
        return {name: File(archive.read(name)) for name in names}


def tar(tree: Tree, when: int, level: int) -> bytes:
    """Return a compressed archive in which all belongs to root; release.json is the first file."""
    directories = {name[: slash.start()] for name in tree for slash in re.finditer("/", name)}

    def order(name: str) -> tuple[bool, bool, str]:
        return "/" in name, name.partition("/")[2] != "release.json", name

    packed = io.BytesIO()
    with (
        gzip.GzipFile(fileobj=packed, mode="wb", compresslevel=level, mtime=0) as stream,
        tarfile.open(fileobj=stream, mode="w|", format=tarfile.GNU_FORMAT) as archive,
    ):
        for name in sorted({*directories, *tree}, key=order):
            file = tree.get(name, File(is_program=True))
            member = tarfile.TarInfo(name)
            member.mtime = when
            member.uname = member.gname = "root"
            member.mode = 0o755 if file.is_program else 0o644
            member.size = len(file.content)
            if name in directories:
                member.type = tarfile.DIRTYPE
            elif file.target:
                member.type = tarfile.SYMTYPE
                member.linkname = file.target
                member.mode = 0o777
            archive.addfile(member, io.BytesIO(file.content))
    return packed.getvalue()


def checksums(tree: Tree, kind: str = "sha256") -> bytes:
    """Return a list of files as sha256sum prints and checks it."""
    files = sorted((name, file.content) for name, file in tree.items() if not file.target)
    lines = (f"{hashlib.new(kind, content).hexdigest()}  {name}\n" for name, content in files)
    return "".join(lines).encode()


def sha256(content: bytes) -> str:
    """Return a checksum as the lock files write it."""
    return hashlib.sha256(content).hexdigest()
