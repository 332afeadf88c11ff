"""Stores snapshots on disk: one encrypted file each, written atomically; the last two are kept.

A file has a header and frames, each with a length, a checksum and an encrypted chunk. The first
frame holds the snapshot's description. The encryption marks the last one, so that a truncated file
is detected. `storage` pairs the snapshots with the write-ahead log.
"""

import contextlib
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import DamagedState, FatalStorageError
from cluster.raft.entry import Snapshot
from cluster.replication.data_keys import DataKeys
from cluster.replication.encryption import CorruptData, FileCipher, new_salt
from cluster.system.durable_files import (
    TEMPORARY_SUFFIX,
    fatal_errors,
    make_directory,
    remove_leftovers,
    sync_directory,
    write_atomically,
)

MAX_SNAPSHOTS: Final = 2
_MAGIC: Final = b"SYSNAP01"
_HEADER: Final = struct.Struct("<8s16s8s")  # magic, salt, key ID
_FRAME: Final = struct.Struct("<II")  # length, CRC-32 of the encrypted chunk
_CHUNK_BYTES: Final = 1 << 20
_DESCRIPTION = b"description"
_MORE = b"more"
_LAST = b"last"

_describe = msgspec.msgpack.Encoder().encode
_read_description = msgspec.msgpack.Decoder(Snapshot).decode


class SnapshotFiles:
    """The snapshots of one member."""

    def __init__(self, directory: Path, keys: DataKeys) -> None:
        """Use `directory`, which is created if it does not exist."""
        self._directory = directory
        self._keys = keys
        make_directory(directory)
        remove_leftovers(directory)

    def save(self, snapshot: Snapshot, data: bytes) -> None:
        """Write a snapshot; once this returns, it survives a power failure.

        Raises:
            FatalStorageError: the disk failed.
        """
        path = self._path(snapshot)
        try:
            write_atomically(path, self._frames(snapshot, data))
        except FatalStorageError:
            with contextlib.suppress(OSError):  # a part of it must not keep a disk full
                path.with_name(path.name + TEMPORARY_SUFFIX).unlink()
            raise

    def load(self, snapshot: Snapshot) -> bytes:
        """Return the state of a snapshot.

        Raises:
            FatalStorageError: it is missing or damaged.
        """
        found, data = self._read(self._path(snapshot))
        assert found == snapshot
        return data

    def newest_first(self) -> Iterator[tuple[Snapshot, bytes] | FatalStorageError]:
        """Yield the snapshots from newest to oldest, and an error for each damaged one."""
        for path in reversed(self._paths()):
            try:
                yield self._read(path)
            except FatalStorageError as error:
                yield error

    def oldest_index(self) -> int:
        """Return the index of the oldest snapshot; the log after it is still needed."""
        paths = self._paths()
        return _index_of(paths[0]) if paths else 0

    def key_ids(self) -> set[bytes]:
        """Return the IDs of the data keys that encrypt the snapshots."""
        found = set()
        for path in self._paths():
            with fatal_errors("read", path), path.open("rb") as file:
                header = file.read(_HEADER.size)
            if len(header) == _HEADER.size:
                found.add(bytes(_HEADER.unpack(header)[2]))
        return found

    def prune(self, newest: Snapshot) -> None:
        """Remove all but the last `MAX_SNAPSHOTS` snapshots up to `newest`; newer ones stay."""
        recorded = [path for path in self._paths() if _index_of(path) <= newest.index]
        obsolete = recorded[:-MAX_SNAPSHOTS]
        with fatal_errors("remove an old snapshot", self._directory):
            for path in obsolete:
                path.unlink()
        if obsolete:
            sync_directory(self._directory)

    def _paths(self) -> list[Path]:
        return sorted(self._directory.glob("*.snapshot"))

    def _path(self, snapshot: Snapshot) -> Path:
        return self._directory / f"{snapshot.index:020d}-{snapshot.term:020d}.snapshot"

    def _frames(self, snapshot: Snapshot, data: bytes) -> Iterator[bytes]:
        salt = new_salt()
        key = self._keys.current
        cipher = key.cipher(salt, _MAGIC)
        yield _HEADER.pack(_MAGIC, salt, key.id)
        yield _frame(cipher.encrypt(0, _describe(snapshot), _DESCRIPTION))
        count = max(1, -(-len(data) // _CHUNK_BYTES))
        for number in range(1, count + 1):
            chunk = data[(number - 1) * _CHUNK_BYTES : number * _CHUNK_BYTES]
            yield _frame(cipher.encrypt(number, chunk, _LAST if number == count else _MORE))

    def _read(self, path: Path) -> tuple[Snapshot, bytes]:
        with fatal_errors("read", path):
            content = path.read_bytes()
        try:
            cipher = self._open_header(path, content)
            return _read_frames(cipher, content)
        except (CorruptData, struct.error, msgspec.DecodeError) as error:
            raise DamagedState(f"{path}: the snapshot is damaged ({error})") from error

    def _open_header(self, path: Path, content: bytes) -> FileCipher:
        magic, salt, key_id = _HEADER.unpack_from(content)
        if magic != _MAGIC:
            raise CorruptData("not a snapshot of this version")
        key = self._keys.find(key_id)
        if key is None:
            raise self._keys.unknown(path, key_id)
        return key.cipher(salt, _MAGIC)


def _read_frames(cipher: FileCipher, content: bytes) -> tuple[Snapshot, bytes]:
    offset = _HEADER.size
    chunks: list[bytes] = []  # the description, and at least one of the state
    while len(chunks) < 2 or offset < len(content):
        length, checksum = _FRAME.unpack_from(content, offset)
        start = offset + _FRAME.size
        encrypted = content[start : start + length]
        if len(encrypted) != length or zlib.crc32(encrypted) != checksum:
            raise CorruptData(f"the checksum does not match at offset {offset}")
        offset = start + length
        label = _LAST if offset == len(content) else _MORE
        chunks.append(cipher.decrypt(len(chunks), encrypted, label if chunks else _DESCRIPTION))
    return _read_description(chunks[0]), b"".join(chunks[1:])


def _frame(encrypted: bytes) -> bytes:
    return _FRAME.pack(len(encrypted), zlib.crc32(encrypted)) + encrypted


def _index_of(path: Path) -> int:
    return int(path.name.partition("-")[0])
