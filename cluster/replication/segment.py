"""The format of a segment file of the write-ahead log, and its reader.

The header names the file's salt and data key. Encrypted records with a checksum follow, each with
the number of its batch. `wal` writes them and explains what an invalid record means.

A batch is the records that were written and synced together.
"""

import re
import struct
import zlib
from collections.abc import Iterator
from enum import IntEnum
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import DamagedState, FatalStorageError
from cluster.raft.entry import Entry, HardState, Snapshot
from cluster.replication.data_keys import DataKeys
from cluster.replication.encryption import CorruptData, FileCipher
from cluster.replication.log_content import LogContent
from cluster.system.durable_files import fatal_errors, read_written

MAGIC: Final = b"SYWAL001"
HEADER: Final = struct.Struct("<8sQ16s8sI20x")  # magic, sequence, salt, key ID, CRC-32
RECORD: Final = struct.Struct("<IIIBB2x")  # payload length, CRC-32, batch, kind, ends the batch
ALIGNMENT: Final = 8
SECTOR_BYTES: Final = 64
"""Every disk's sector is a multiple of this; a sector is written whole or not at all."""


class Kind(IntEnum):
    """The content of a record."""

    ENTRY = 1
    HARD_STATE = 2
    SNAPSHOT = 3


_KINDS: Final = frozenset(kind.value for kind in Kind)
_ANY_KIND: Final = re.compile(b"[%b]" % bytes(_KINDS))
_KIND_AT: Final = 12  # offset within a record
_decode_entry = msgspec.msgpack.Decoder(Entry).decode
_decode_hard = msgspec.msgpack.Decoder(HardState).decode
_decode_snapshot = msgspec.msgpack.Decoder(Snapshot).decode


class SegmentReader:
    """Reads one segment file.

    Attributes:
        key_id: ID of the data key that encrypts the file.
        highest_index: highest index of all entries, 0 without any.
        batches: number of complete batches.
        last_batch_at: offset of the last complete batch.
        end: offset of its end.
    """

    def __init__(self, path: Path, sequence: int, keys: DataKeys) -> None:
        self._path = path
        self.highest_index = 0
        self.batches = 0
        self.last_batch_at = self.end = HEADER.size
        with fatal_errors("read", path):
            self._data = read_written(path)
        salt, self.key_id = self._check_header(sequence)
        key = keys.find(self.key_id)
        if key is None:
            raise keys.unknown(path, self.key_id)
        self._cipher: FileCipher = key.cipher(salt, MAGIC)
        self._checksum_seed = zlib.crc32(salt)

    def replay(self, content: LogContent, *, is_last: bool) -> None:
        """Add the segment's complete batches to `content`.

        Raises:
            FatalStorageError: a record that was durable is damaged.
        """
        batch: list[tuple[int, Kind, bytes]] = []
        for offset, kind, ends_batch, payload in self._records():
            batch.append((offset, kind, payload))
            if ends_batch:
                added = [self._add(content, *record) for record in batch]
                content.last_written = [entry for entry in added if entry]
                batch.clear()
                self.batches += 1
                self.last_batch_at = self.end
                self.end = offset + size_on_disk(payload)
        bad_at = self.end + sum(size_on_disk(payload) for _, _, payload in batch)
        is_clean = not batch and not self._data[bad_at:].strip(b"\0")
        if is_clean:
            return
        if not is_last:
            raise self._damaged(bad_at, "a record is damaged, but later segments follow")
        # The invalid record belongs to the incomplete batch, or begins the next one.
        torn_batch = self.batches + 1
        later = self._intact_record_after(bad_at, torn_batch)
        if later is not None:
            raise self._damaged(
                bad_at, f"a record is damaged, but a later one at offset {later} is intact"
            )
        if self.batches == 0 or not self._lacks_sector(bad_at) or self._has_wrong_length(bad_at):
            raise self._damaged(bad_at, "a record that was written whole is damaged")

    def last_batch(self) -> bytes:
        """Return the bytes of the last complete batch."""
        return self._data[self.last_batch_at : self.end]

    def _records(self) -> Iterator[tuple[int, Kind, bool, bytes]]:
        """Yield (offset, kind, ends the batch, payload) up to the first invalid record."""
        offset = HEADER.size
        batch = 1
        starts_batch = False
        while (record := self._record_at(offset)) is not None:
            number, kind, ends_batch, payload = record
            if number != batch + starts_batch:
                return
            yield offset, kind, ends_batch, payload
            batch = number
            starts_batch = ends_batch
            offset += size_on_disk(payload)

    def _lacks_sector(self, offset: int) -> bool:
        """Whether a sector of a record was never written: it is zero, or beyond the file's end."""
        end = offset + RECORD.size + int.from_bytes(self._data[offset : offset + 4], "little")
        if end > len(self._data):
            return True
        starts = range(offset - offset % SECTOR_BYTES, end, SECTOR_BYTES)
        return not all(any(self._data[max(at, offset) : at + SECTOR_BYTES]) for at in starts)

    def _has_wrong_length(self, offset: int) -> bool:
        """Whether a record is intact but for its length, which may reach unwritten sectors."""
        following = self._intact_record_after(offset, 0) or len(self._data.rstrip(b"\0"))
        # The length, give or take the padding and any zeros at the record's end.
        rough_length = following - offset - RECORD.size
        lengths = range(max(1, rough_length - ALIGNMENT), rough_length + ALIGNMENT)
        return any(self._record_at(offset, length) for length in lengths)

    def _record_at(self, offset: int, length: int = 0) -> tuple[int, Kind, bool, bytes] | None:
        """Return (batch, kind, ends the batch, payload), None without a valid record there.

        A `length` replaces the one in the record's header.
        """
        start = offset + RECORD.size
        if start > len(self._data):
            return None
        stated, checksum, batch, kind, ends_batch = RECORD.unpack_from(self._data, offset)
        length = length or stated
        if kind not in _KINDS or ends_batch > 1 or not 0 < length <= len(self._data) - start:
            return None
        payload = self._data[start : start + length]
        header = RECORD.pack(length, 0, batch, kind, ends_batch)
        found = zlib.crc32(payload, zlib.crc32(header, self._checksum_seed))
        if found != checksum:
            return None
        return batch, Kind(kind), bool(ends_batch), payload

    def _intact_record_after(self, offset: int, batch: int) -> int | None:
        """Return the offset of a valid record of a batch after `batch`."""
        first = offset - offset % ALIGNMENT
        # An interrupted write may span megabytes, so only those offsets are tried at which the byte
        # for a record's kind has a valid value.
        for found in _ANY_KIND.finditer(self._data[first + _KIND_AT :: ALIGNMENT]):
            place = first + found.start() * ALIGNMENT
            record = self._record_at(place)
            if record is not None and record[0] > batch:
                return place
        return None

    def _add(self, content: LogContent, offset: int, kind: Kind, payload: bytes) -> Entry | None:
        """Add a record to `content`; return it if it is an entry."""
        _, _, batch, _, ends_batch = RECORD.unpack_from(self._data, offset)
        try:
            label = record_label(kind, batch, ends_batch=bool(ends_batch))
            plain = self._cipher.decrypt(offset, payload, label)
            match kind:
                case Kind.ENTRY:
                    entry = _decode_entry(plain)
                    content.add_entry(entry)
                    self.highest_index = max(self.highest_index, entry.index)
                    return entry
                case Kind.HARD_STATE:
                    content.hard = _decode_hard(plain)
                case Kind.SNAPSHOT:
                    content.add_snapshot(_decode_snapshot(plain))
        except (CorruptData, msgspec.DecodeError) as error:
            raise self._damaged(offset, str(error)) from error
        return None

    def _check_header(self, sequence: int) -> tuple[bytes, bytes]:
        """Return the segment's salt and the ID of its data key."""
        if len(self._data) < HEADER.size:
            raise self._damaged(0, "the file ends within its header")
        magic, found_sequence, salt, key_id, _ = HEADER.unpack_from(self._data)
        if magic != MAGIC:
            raise self._damaged(0, "not a log segment of this version")
        if self._data[: HEADER.size] != segment_header(found_sequence, salt, key_id):
            raise self._damaged(0, "the header's checksum does not match")
        if found_sequence != sequence:
            raise self._damaged(0, f"the file is segment {found_sequence} under another name")
        return bytes(salt), bytes(key_id)

    def _damaged(self, offset: int, why: str) -> FatalStorageError:
        return DamagedState(f"{self._path}: offset {offset}: {why}")


def segment_header(sequence: int, salt: bytes, key_id: bytes) -> bytes:
    """Return the header of a segment file."""
    unchecked = HEADER.pack(MAGIC, sequence, salt, key_id, 0)
    return HEADER.pack(MAGIC, sequence, salt, key_id, zlib.crc32(unchecked))


def record_label(kind: Kind, batch: int, *, ends_batch: bool) -> bytes:
    """Return the label that a record's encryption authenticates."""
    return struct.pack("<BI?", kind, batch, ends_batch)


def size_on_disk(payload: bytes) -> int:
    """Return the size of a record with this payload."""
    size = RECORD.size + len(payload)
    return size + -size % ALIGNMENT
