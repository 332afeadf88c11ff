"""The durable state of one Raft member: write-ahead log, snapshots and data keys in one directory.

<directory>/lock  data-key  log/*.wal  log/*.spare  snapshots/*.snapshot

`bootstrap` creates and opens it, `driver` writes to it. It is built on `wal`, `snapshot_files`,
`data_keys` and `durable_files`.
"""

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cluster.ca.node_lock import NodeLock
from cluster.errors import DamagedState, FailedPrecondition, FatalStorageError
from cluster.raft.entry import Entry, HardState, Snapshot
from cluster.replication.data_keys import DataKeys
from cluster.replication.log_content import LogContent
from cluster.replication.snapshot_files import SnapshotFiles
from cluster.replication.wal import DEFAULT_SEGMENT_BYTES, WriteAheadLog
from cluster.runtime.log import log
from cluster.system.durable_files import (
    DirectoryLock,
    make_directory,
    remove_leftovers,
    sync_directory,
    write_atomically,
)

_KEY_FILE: Final = "data-key"
_RETIRED: Final = "lost-entries"
_LOG: Final = "log"
_SNAPSHOTS: Final = "snapshots"


@dataclass(frozen=True)
class Recovered:
    """The state from which a member starts."""

    snapshot: Snapshot  # the newest readable one
    data: bytes  # the state in it
    hard: HardState  # the last one
    entries: Sequence[Entry]  # all after the snapshot


def holds_member(directory: Path) -> bool:
    """Return whether a directory holds a Raft member, even a damaged one."""
    return any((directory / _SNAPSHOTS).glob("*.snapshot"))


class RaftStorage:
    """The storage of one member. Calls block and must not overlap, except for `save_snapshot`.

    Attributes:
        recovered: what the storage held when it was opened.
    """

    def __init__(
        self,
        directory: Path,
        *,
        segment_bytes: int = DEFAULT_SEGMENT_BYTES,
        lock: NodeLock | None = None,
    ) -> None:
        """Open the storage and recover its state.

        Args:
            directory: where `create` has created a member.
            segment_bytes: size of a log segment.
            lock: wraps the data keys.

        Raises:
            FailedPrecondition: the directory holds no member, or another process uses it.
            FatalStorageError: a file is damaged, or the disk failed.
        """
        if not holds_member(directory):
            raise FailedPrecondition(f"{directory}: holds no cluster state")
        self._directory = directory
        if any(directory.glob(f"*{_RETIRED}")):
            raise self._retired_error("this manager has lost entries that it had acknowledged")
        self._is_closed = False
        self._key_file = directory / _KEY_FILE
        self._node_lock = lock
        self._lock = DirectoryLock(directory)
        try:
            # A crashed process may have left files whose names are not durable yet.
            for place in (directory.parent, directory, directory / _SNAPSHOTS):
                sync_directory(place)
            self._keys = DataKeys.load(self._key_file, lock)
            self._snapshots = SnapshotFiles(directory / _SNAPSHOTS, self._keys)
            if not any((directory / _LOG).glob("*.wal")):
                raise DamagedState(
                    f"{directory / _LOG}: there are snapshots, but the log is missing"
                )
            self._wal = WriteAheadLog(directory / _LOG, self._keys, segment_bytes=segment_bytes)
            self.recovered = self._recover(self._wal.content, directory / _LOG)
            if self._wal.content.snapshot != self.recovered.snapshot:
                self._wal.append((), snapshot=self.recovered.snapshot)
            self._drop_old(self.recovered.snapshot)  # if a crash has prevented that before
        except BaseException:
            self._lock.release()
            raise
        self.sync_times = self._wal.sync_times
        self._wal.content = LogContent()  # free the memory: `recovered` has all that is needed

    @classmethod
    def create(
        cls,
        directory: Path,
        snapshot: Snapshot,
        data: bytes,
        *,
        segment_bytes: int = DEFAULT_SEGMENT_BYTES,
        lock: NodeLock | None = None,
    ) -> RaftStorage:
        """Create a member that starts from a snapshot.

        The snapshot's file is written last, so that a crash leaves a complete member or none.

        Raises:
            FailedPrecondition: the directory holds a member, or another process uses it.
            FatalStorageError: the disk failed.
        """
        make_directory(directory)
        with DirectoryLock(directory):
            if holds_member(directory):
                raise FailedPrecondition(
                    f"{directory}: already holds the state of a cluster; leave that cluster first"
                )
            for leftover in (directory / _LOG).glob("*"):  # of an interrupted creation
                leftover.unlink()
            remove_leftovers(directory)
            keys = DataKeys.create(directory / _KEY_FILE, lock)
            wal = WriteAheadLog(directory / _LOG, keys, segment_bytes=segment_bytes)
            wal.append((), HardState(snapshot.term, 0, snapshot.index), snapshot)
            wal.close()
            SnapshotFiles(directory / _SNAPSHOTS, keys).save(snapshot, data)
        return cls(directory, segment_bytes=segment_bytes, lock=lock)

    def persist(
        self,
        entries: Sequence[Entry] = (),
        hard: HardState | None = None,
        snapshot: Snapshot | None = None,
    ) -> None:
        """Write and sync a batch; see `WriteAheadLog.append`."""
        self._wal.append(entries, hard, snapshot)
        if snapshot is not None:
            self._drop_old(snapshot)

    def wrap_keys(self, *, with_new: bool) -> None:
        """Save the data keys, wrapped if the node is locked.

        Args:
            with_new: encrypt with a new key from now on. The old ones are removed with the last
                file that needs them.

        Raises:
            FatalStorageError: the disk failed.
        """
        if with_new:
            self._keys.add_new(self._key_file, self._node_lock)
            self._wal.change_key()
        else:
            self._keys.save(self._key_file, self._node_lock)

    def save_snapshot(self, snapshot: Snapshot, data: bytes) -> None:
        """Write a snapshot's file; it takes effect when `persist` records the snapshot."""
        self._snapshots.save(snapshot, data)

    def load_snapshot(self, snapshot: Snapshot) -> bytes:
        """Return the state of a snapshot.

        Raises:
            FatalStorageError: it is missing or damaged.
        """
        return self._snapshots.load(snapshot)

    def retire(self, why: str) -> FatalStorageError:
        """Write a marker file that keeps this storage from opening again, and return the error.

        This is for a log that lacks entries which the member has acknowledged.
        """
        # Without the marker, the leader's next heartbeat reveals the loss again.
        with contextlib.suppress(FatalStorageError):
            write_atomically(self._directory / _RETIRED, [why.encode()])
        return self._retired_error(why)

    def _retired_error(self, why: str) -> FatalStorageError:
        return FatalStorageError(
            f"{self._directory}: {why}; its vote could undo changes. Remove this manager ('stack "
            f"node demote' and 'stack node rm --force' on another one), delete "
            f"{self._directory.parent} and join again. Only if no other manager is left, delete "
            f"{self._directory / _RETIRED} to continue with this one's state"
        )

    def close(self) -> None:
        """Close the log and release the lock; further calls do nothing."""
        if not self._is_closed:
            self._is_closed = True
            self._wal.close()
            self._lock.release()

    def _drop_old(self, newest: Snapshot) -> None:
        """Remove old snapshots, the segments before the oldest kept one, and unused data keys."""
        self._snapshots.prune(newest)
        self._wal.remove_before(self._snapshots.oldest_index())
        if len(self._keys.ids) > 1:
            needed = self._wal.key_ids() | self._snapshots.key_ids()
            if self._keys.retain(needed):
                self._keys.save(self._key_file, self._node_lock)

    def _recover(self, content: LogContent, place: Path) -> Recovered:
        """Return the newest readable snapshot with the entries after it."""
        first_error: FatalStorageError | None = None
        for found in self._snapshots.newest_first():
            if isinstance(found, FatalStorageError):
                problem = found.problem if isinstance(found, DamagedState) else str(found)
                log.error("snapshot unreadable", error=problem)  # an older one may do
                first_error = first_error or found
                continue
            snapshot, data = found
            entries = content.after(snapshot)
            if entries is None:
                first_error = first_error or DamagedState(
                    f"{place}: the log begins at entry {content.base_index + 1}, but the newest "
                    f"snapshot ends at entry {snapshot.index}"
                )
                continue
            last = snapshot.index + len(entries)
            if content.hard.commit > last:
                first_error = first_error or DamagedState(
                    f"{place}: entry {content.hard.commit} is committed, but the log ends at entry "
                    f"{last}"
                )
                continue
            return Recovered(snapshot, data, content.hard, entries)
        assert first_error is not None, "no snapshot"
        raise first_error
