"""Finds where a file differs from its clone on XFS, without reading either.

An *extent* is a part of a file that lies in one piece on the disk, and a *map* lists the extents of
a range. XFS never writes to a block that two files share. So where two files have the same blocks,
they have the same content. `file_contents` clones the rest.
"""

import contextlib
import fcntl
import itertools
import os
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from cluster.features.volumes.node.blocks import Blocks, joined
from cluster.system import libc

_XFS_MAGIC: Final = 0x58465342  # <linux/magic.h>
_FS_IOC_FIEMAP: Final = 0xC020660B  # <linux/fs.h>
_FS_IOC_FSGETXATTR: Final = 0x801C581F
_FS_IOC_FSSETXATTR: Final = 0x401C5820
_XFLAG_COWEXTSIZE: Final = 0x10000
_ATTRIBUTES: Final = struct.Struct("=I12sI8x")  # flags, other members, size of a copy on write
_FIEMAP_FLAG_SYNC: Final = 0x1  # <linux/fiemap.h>, as are the flags and structs
_EXTENT_LAST: Final = 0x1
_EXTENT_UNWRITTEN: Final = 0x800
_EXTENT_SHARED: Final = 0x2000
_REQUEST: Final = struct.Struct("=QQIII4x")  # offset, length, flags, extents found, room for them
_EXTENT: Final = struct.Struct("=QQQ16xI12x")  # offset, address, length, flags
_EXTENTS_PER_CALL: Final = 2048
_RUN_BYTES: Final = 16 * _EXTENT.size  # equal parts of two maps are skipped in such steps


class _Extent(NamedTuple):
    offset: int
    address: int
    length: int
    flags: int


def is_on_xfs(file: int) -> bool:
    """Whether the maps of an open file can be compared; btrfs also has compressed extents."""
    try:
        return libc.file_system_type(file) == _XFS_MAGIC
    except OSError:
        return False


def reserve_single_blocks(file: int) -> None:
    """Let a write to a shared block take only its own room, unless the file has such a setting.

    By default XFS reserves 128 KiB around it, so scattered writes would soon double the file.
    """
    with contextlib.suppress(OSError):  # the file may be immutable, and the mirror works without
        present = fcntl.ioctl(file, _FS_IOC_FSGETXATTR, bytes(_ATTRIBUTES.size))
        flags, others, _ = _ATTRIBUTES.unpack(present)
        if not flags & _XFLAG_COWEXTSIZE:
            wanted = _ATTRIBUTES.pack(flags | _XFLAG_COWEXTSIZE, others, os.fstatvfs(file).f_frsize)
            fcntl.ioctl(file, _FS_IOC_FSSETXATTR, wanted)


def flush(file: int) -> None:
    """Write a file's changes to the disk, as only then does its map show them.

    Unlike `os.fdatasync`, this waits neither for the journal nor for the cache of the disk.
    """
    request = bytearray(_REQUEST.pack(0, 1, _FIEMAP_FLAG_SYNC, 0, 0))
    fcntl.ioctl(file, _FS_IOC_FIEMAP, request)


def read_map(file: int, start: int, end: int) -> bytes:
    """Return the map of a range in the kernel's format, which is compact and quickly compared."""
    parts = []
    buffer = bytearray(_REQUEST.size + _EXTENTS_PER_CALL * _EXTENT.size)
    while start < end:
        _REQUEST.pack_into(buffer, 0, start, end - start, 0, 0, _EXTENTS_PER_CALL)
        fcntl.ioctl(file, _FS_IOC_FIEMAP, buffer)
        _, _, _, found, _ = _REQUEST.unpack_from(buffer)
        part = buffer[_REQUEST.size : _REQUEST.size + found * _EXTENT.size]
        parts.append(part)
        if found < _EXTENTS_PER_CALL:
            break
        last = _extent_at(part, len(part) - _EXTENT.size)
        start = last.offset + last.length
    return b"".join(parts)


def differing(one: bytes, other: bytes, start: int, end: int) -> Blocks:
    """Return the parts of a range in which two maps have neither the same blocks nor both none."""
    ones, others = _without_common(one, other)
    edges = {start, end}
    for extent in (*ones, *others):
        edges.add(extent.offset)
        edges.add(extent.offset + extent.length)
    inner = sorted(edge for edge in edges if start <= edge <= end)
    parts = zip(
        itertools.pairwise(inner), _addresses(ones, inner), _addresses(others, inner), strict=False
    )
    return joined((left, right - left) for (left, right), here, there in parts if here != there)


def _without_common(one: bytes, other: bytes) -> tuple[list[_Extent], list[_Extent]]:
    """Return the extents that only the first map has, and those that only the second has."""
    ones = []
    others = []
    here = 0
    there = 0
    while here < len(one) and there < len(other):
        if one[here : here + _RUN_BYTES] == other[there : there + _RUN_BYTES]:
            here += _RUN_BYTES
            there += _RUN_BYTES
            continue
        while here < len(one) and other.startswith(one[here : here + _EXTENT.size], there):
            here += _EXTENT.size
            there += _EXTENT.size
        if here == len(one) or there == len(other):
            break
        first = _extent_at(one, here)
        second = _extent_at(other, there)
        if first.offset <= second.offset:
            ones.append(first)
            here += _EXTENT.size
        if second.offset <= first.offset:
            others.append(second)
            there += _EXTENT.size
    ones.extend(map(_Extent._make, _EXTENT.iter_unpack(one[here:])))
    others.extend(map(_Extent._make, _EXTENT.iter_unpack(other[there:])))
    return ones, others


def _extent_at(extents: bytes | bytearray, position: int) -> _Extent:
    return _Extent._make(_EXTENT.unpack_from(extents, position))


def _addresses(extents: list[_Extent], offsets: list[int]) -> Iterator[object]:
    """Yield where on the disk each of the rising offsets lies, or None if it reads as zeros."""
    remaining = iter(extents)
    extent = next(remaining, None)
    for offset in offsets:
        while extent is not None and extent.offset + extent.length <= offset:
            extent = next(remaining, None)
        if extent is None or offset < extent.offset or extent.flags & _EXTENT_UNWRITTEN:
            yield None
        elif extent.flags & ~_EXTENT_LAST == _EXTENT_SHARED:
            yield extent.address + offset - extent.offset
        else:
            yield object()  # it may be written in place, or has no place yet, so it equals no other
