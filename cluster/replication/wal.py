"""The write-ahead log: makes Raft's entries and hard state durable, in numbered segment files.

`storage` is its only caller. `segment` defines the file format, `log_content` replays the records.

    log = WriteAheadLog(directory, keys)    # replays the files, repairs the end, starts a segment
    log.content                             # what they held
    log.append(entries, hard, snapshot)     # returns when the disk has it
    log.remove_before(index)                # removes segments that snapshots have replaced

The caller makes one call at a time. It saves a snapshot's file before it passes the snapshot to
`append`, and removes nothing that a restart from the oldest snapshot would need.

Guarantees:

- Each `append` is one batch. Once it has returned, the batch survives a power failure. After a
  crash during the call, the next start finds either the whole batch or nothing of it.
- After an error no call succeeds any more. What is on the disk is unknown until a restart.
- Lost data is never ignored: the log then refuses to open, and the error names file and offset.

A batch is written only after the previous one was synced. That decides what an invalid record
means:

- With valid records of a later batch after it, it was durable and was damaged since. Acknowledged
  entries may be lost, so the log does not open.
- At the end of the last segment, and with a sector that was never written, a crash has interrupted
  the write. No part of the batch was acknowledged, so the whole batch is dropped.
- Without such a sector it was written whole and may have been acknowledged: the log does not open.

After a failed sync, Linux marks pages as clean that never reached the disk, so a restart may read a
batch that is not durable. Only the last batch can be affected. Opening the log therefore rewrites
that batch in place, and also copies its entries to the beginning of the new segment, which is in
another place on the disk.

Segments are preallocated, so that a sync writes no metadata. Each begins with the hard state and
the newest snapshot's description, so that older segments can be removed. An old segment gets no new
records, hence no nonce is used twice. If the disk has no room for a whole segment, the log
continues in a small one from `spare_segments`.
"""

import itertools
import os
import time
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import DamagedState, FatalStorageError
from cluster.metrics.histogram import Histogram
from cluster.raft.entry import Entry, HardState, Snapshot
from cluster.replication.data_keys import DataKeys
from cluster.replication.encryption import TAG_BYTES, new_salt
from cluster.replication.log_content import LogContent
from cluster.replication.segment import (
    ALIGNMENT,
    MAGIC,
    RECORD,
    Kind,
    SegmentReader,
    record_label,
    segment_header,
)
from cluster.replication.spare_segments import add_spares, spare_bytes, take_spare
from cluster.system.durable_files import (
    TEMPORARY_SUFFIX,
    closing_descriptor,
    fatal_errors,
    lacks_room,
    make_directory,
    pwrite_all,
    remove_leftovers,
    sync_directory,
)

DEFAULT_SEGMENT_BYTES: Final = 64 << 20

_encode = msgspec.msgpack.Encoder().encode


@dataclass(frozen=True)
class _Closed:
    """A complete segment."""

    path: Path
    sequence: int
    highest_index: int
    key_id: bytes


class WriteAheadLog:
    """The log on disk of one member; the module's docstring says how to use it."""

    def __init__(
        self, directory: Path, keys: DataKeys, *, segment_bytes: int = DEFAULT_SEGMENT_BYTES
    ) -> None:
        """Open the log.

        Args:
            directory: created if it does not exist.
            keys: encrypt the records.
            segment_bytes: size of a segment; a larger batch gets a segment of its own.

        Raises:
            FatalStorageError: a file is damaged, or the disk failed.
        """
        self._directory = directory
        self._keys = keys
        self._segment_bytes = segment_bytes
        self._closed: list[_Closed] = []
        self._failure: str | None = None
        self.sync_times = Histogram()  # how long the disk took for each batch
        # The current segment.
        self._path = directory
        self._descriptor = -1
        self._sequence = 0
        self._end = 0
        self._capacity_bytes = 0
        self._batch_number = 1
        self._highest_index = 0
        make_directory(directory)
        remove_leftovers(directory)
        self.content = self._recover()  # what the log held when it was opened
        self._hard = self.content.hard
        self._snapshot = self.content.snapshot
        self._start_segment(self.content.last_written)

    def append(
        self,
        entries: Sequence[Entry],
        hard: HardState | None = None,
        snapshot: Snapshot | None = None,
    ) -> None:
        """Write and sync one batch.

        Args:
            entries: consecutive entries. If the first index is within the log, they replace all
                entries from there on.
            hard: the hard state, if it has changed.
            snapshot: a snapshot whose file is durable; it precedes the entries.

        Raises:
            FatalStorageError: the disk failed, now or earlier; the process must stop.
        """
        if self._failure is not None:
            raise FatalStorageError(self._failure)
        records = _records(entries, hard, snapshot)
        try:
            if self._end + _estimate(records) > self._capacity_bytes and self._batch_number > 2:
                self._close_segment()
                self._start_segment()
            data = self._batch(records)
            with fatal_errors("write", self._path):
                pwrite_all(self._descriptor, data, self._end)
            began_s = time.monotonic()
            with fatal_errors("sync", self._path):
                os.fdatasync(self._descriptor)
            self.sync_times.observe(time.monotonic() - began_s)
        except FatalStorageError as error:
            self._failure = str(error)
            raise
        self._end += len(data)
        self._batch_number += 1
        # Updated only after the sync: the next segment begins with these two values, so they must
        # be durable.
        self._hard = self._hard if hard is None else hard
        self._snapshot = self._snapshot if snapshot is None else snapshot
        if entries:
            self._highest_index = max(self._highest_index, entries[-1].index)

    def remove_before(self, index: int) -> None:
        """Remove the segments whose entries are all below `index`.

        Args:
            index: of the oldest snapshot from which a restart may have to start. The entry at this
                index stays: its term shows a restart whether later entries follow the snapshot.
        """
        while self._closed and self._closed[0].highest_index < index:
            with fatal_errors("remove", self._closed[0].path):
                self._closed[0].path.unlink()
            # One by one, oldest first, so that a crash leaves no gap.
            sync_directory(self._directory)
            del self._closed[0]

    def change_key(self) -> None:
        """Start a new segment, encrypted with the newest key.

        Raises:
            FatalStorageError: the disk failed, now or earlier.
        """
        if self._failure is not None:
            raise FatalStorageError(self._failure)
        try:
            self._close_segment()
            self._start_segment()
        except FatalStorageError as error:
            self._failure = str(error)
            raise

    def key_ids(self) -> set[bytes]:
        """Return the IDs of the data keys that encrypt the segments."""
        return {self._key_id, *(segment.key_id for segment in self._closed)}

    def close(self) -> None:
        """Close the current segment, which is durable already."""
        os.close(self._descriptor)

    # -- writing -----------------------------------------------------------------------------

    def _start_segment(self, entries: Sequence[Entry] = ()) -> None:
        """Create the next segment, under a temporary name until it is complete and durable.

        Args:
            entries: the last batch of the log, to be written again.
        """
        self._sequence = self._closed[-1].sequence + 1 if self._closed else 1
        self._path = self._directory / f"{self._sequence:020d}.wal"
        salt = new_salt()
        self._key_id = self._keys.current.id
        self._cipher = self._keys.current.cipher(salt, MAGIC)
        self._checksum_seed = zlib.crc32(salt)
        self._batch_number = 1
        self._highest_index = entries[-1].index if entries else 0
        header = segment_header(self._sequence, salt, self._key_id)
        self._end = len(header)
        head = self._batch(_records(entries, self._hard, self._snapshot))
        temporary = self._path.with_name(self._path.name + TEMPORARY_SUFFIX)
        with fatal_errors("create", temporary):
            self._allocate(temporary, self._end + len(head))
            pwrite_all(self._descriptor, header + head, 0)
            os.fsync(self._descriptor)
            temporary.rename(self._path)
        sync_directory(self._directory)
        self._end += len(head)
        self._batch_number = 2
        add_spares(self._directory, self._segment_bytes)

    def _allocate(self, path: Path, head_bytes: int) -> None:
        """Open a file of zeros as the current segment: a whole one, or else a small one."""
        try:
            self._descriptor = _open_allocated(path, max(self._segment_bytes, head_bytes))
            self._capacity_bytes = self._segment_bytes
        except OSError as error:
            if not lacks_room(error):
                raise
            path.unlink(missing_ok=True)  # it may have got a part of its blocks
            take_spare(self._directory, path)
            self._capacity_bytes = spare_bytes(self._segment_bytes)
            self._descriptor = _open_allocated(path, max(self._capacity_bytes, head_bytes))

    def _close_segment(self) -> None:
        with fatal_errors("finish", self._path):
            os.ftruncate(self._descriptor, self._end)
            os.fsync(self._descriptor)
            os.close(self._descriptor)
        self._closed.append(_Closed(self._path, self._sequence, self._highest_index, self._key_id))

    def _batch(self, records: list[tuple[Kind, bytes]]) -> bytes:
        """Return the bytes of a batch to write at the end of the segment."""
        parts: list[bytes] = []
        offset = self._end
        for position, (kind, plain) in enumerate(records, start=1):
            ends_batch = position == len(records)
            label = record_label(kind, self._batch_number, ends_batch=ends_batch)
            payload = self._cipher.encrypt(offset, plain, label)
            padding = -(RECORD.size + len(payload)) % ALIGNMENT
            header = RECORD.pack(len(payload), 0, self._batch_number, kind, ends_batch)
            checksum = zlib.crc32(payload, zlib.crc32(header, self._checksum_seed))
            header = RECORD.pack(len(payload), checksum, self._batch_number, kind, ends_batch)
            parts += (header, payload, bytes(padding))
            offset += RECORD.size + len(payload) + padding
        return b"".join(parts)

    # -- recovery ----------------------------------------------------------------------------

    def _recover(self) -> LogContent:
        content = LogContent()
        paths = sorted(self._directory.glob("*.wal"))
        sequences = [int(path.stem) for path in paths]
        for before, sequence in itertools.pairwise(sequences):
            if sequence != before + 1:
                raise DamagedState(f"{self._directory}: segment {before + 1:020d}.wal is missing")
        for path, sequence in zip(paths, sequences, strict=True):
            reader = SegmentReader(path, sequence, self._keys)
            reader.replay(content, is_last=path == paths[-1])
            if path == paths[-1]:
                if reader.batches == 1 and len(paths) > 1:
                    continue  # it holds only copies, and the new segment replaces it
                self._repair(path, reader)
            self._closed.append(_Closed(path, sequence, reader.highest_index, reader.key_id))
        return content

    def _repair(self, path: Path, reader: SegmentReader) -> None:
        """Write the last complete batch again, and truncate an interrupted write after it."""
        with fatal_errors("repair", path), closing_descriptor(os.open(path, os.O_RDWR)) as file:
            pwrite_all(file, reader.last_batch(), reader.last_batch_at)
            os.ftruncate(file, reader.end)
            os.fsync(file)


def _open_allocated(path: Path, size_bytes: int) -> int:
    """Open a new file or a spare, with at least so many bytes allocated."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        if path.stat().st_size < size_bytes:  # a full XFS refuses even the blocks that a file has
            os.posix_fallocate(descriptor, 0, size_bytes)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _records(
    entries: Sequence[Entry], hard: HardState | None, snapshot: Snapshot | None
) -> list[tuple[Kind, bytes]]:
    """Return the records of a batch: the hard state follows the entries that it refers to."""
    records: list[tuple[Kind, bytes]] = []
    if snapshot is not None:
        records.append((Kind.SNAPSHOT, _encode(snapshot)))
    records += [(Kind.ENTRY, _encode(entry)) for entry in entries]
    if hard is not None:
        records.append((Kind.HARD_STATE, _encode(hard)))
    assert records, "an empty batch"
    return records


def _estimate(records: list[tuple[Kind, bytes]]) -> int:
    """Return an upper bound of the records' size on disk."""
    return sum(len(plain) + TAG_BYTES + RECORD.size + ALIGNMENT for _, plain in records)
