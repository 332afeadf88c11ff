"""Carries the blocks that an update has changed in a mirror to a copy on another node, for a move.

A *mirror* is a local snapshot beside a volume (`mirror`). rsync does all the rest, but would read
each changed file three times more to find these blocks.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from cluster.errors import FailedPrecondition
from cluster.features.volumes.node.blocks import Blocks
from cluster.features.volumes.node.file_contents import opened
from cluster.system.durable_files import pwrite_all

_CHUNK_BYTES: Final = 1024 * 1024
_REMOVED: Final = -1


class Patch(msgspec.Struct, array_like=True, frozen=True):
    """New data for a file by offset, with its new size and time.

    A patch with `former` renames the file of that name to `name`. Any other patch without a size
    removes the file.
    """

    name: bytes
    size: int = _REMOVED
    mtime_ns: int = 0
    blocks: list[tuple[int, bytes]] = []
    former: bytes = b""


class Changes(NamedTuple):
    """What an update has done to files that the mirror had; None if a new file has the name."""

    renames: list[Patch]
    blocks: dict[bytes, Blocks | None]


def encode_patches(files: Path, changes: Changes) -> Iterator[bytes]:
    """Yield the changes to the files of a mirror in batches, for `apply_patches`."""
    batch: list[Patch] = []
    size = 0
    for patch in _patches(files, changes):
        batch.append(patch)
        size += len(patch.name) + sum(len(data) for _, data in patch.blocks)
        if size >= _CHUNK_BYTES:
            yield msgspec.msgpack.encode(batch)
            batch = []
            size = 0
    if batch:
        yield msgspec.msgpack.encode(batch)


def apply_patches(directory: int, batch: bytes) -> None:
    """Change the files in a `closed_directory` as `encode_patches` of another node says.

    Raises:
        FailedPrecondition: these are no patches.
        OSError: a file is missing or cannot be written.
    """
    try:
        for patch in msgspec.msgpack.decode(batch, type=list[Patch]):
            name = b"./" + patch.name
            if b".." in (*name.split(b"/"), *patch.former.split(b"/")):
                raise ValueError("a name leads upwards")
            if patch.former:
                os.rename(b"./" + patch.former, name, src_dir_fd=directory, dst_dir_fd=directory)
                continue
            if patch.size == _REMOVED:
                os.unlink(name, dir_fd=directory)
                continue
            with opened(name, os.O_WRONLY, directory) as file:
                os.ftruncate(file, patch.size)
                for offset, data in patch.blocks:
                    pwrite_all(file, data, offset)
                os.utime(file, ns=(patch.mtime_ns, patch.mtime_ns))
    except (ValueError, OverflowError, msgspec.DecodeError) as error:
        raise FailedPrecondition(f"the changes of the volume are damaged: {error}") from None


def _patches(files: Path, changes: Changes) -> Iterator[Patch]:
    yield from changes.renames
    for name, blocks in changes.blocks.items():
        if blocks is None:
            yield Patch(name)
            continue
        with (files / os.fsdecode(name)).open("rb", buffering=0) as file:
            status = os.fstat(file.fileno())
            facts = (name, status.st_size, status.st_mtime_ns)
            part: list[tuple[int, bytes]] = []
            size = 0
            for offset, length in blocks:
                if size + length > _CHUNK_BYTES:
                    yield Patch(*facts, part)
                    part = []
                    size = 0
                part.append((offset, os.pread(file.fileno(), length, offset)))
                size += length
            yield Patch(*facts, part)
