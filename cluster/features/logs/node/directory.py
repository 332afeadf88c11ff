"""Stores the logs of removed containers on a node's disk; everything here blocks.

Each log has a directory that is named after its container, and that only root can enter::

    record.json       the `LogRecord`, with a checksum as a further member
    0.log, 1.log ...  hard links to the engine's files, the newest first
    log.gz            takes their place once the engine has removed its own names; its header has a
                      copy of the record

Links need no space and no time, so the removal of a container waits for neither. A directory gets
its name only when it is complete, and loses its record first.
"""

import contextlib
import errno
import os
import shutil
import sys
import tempfile
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import msgspec

from cluster.executor.disks import BYTES_PER_INODE, measure
from cluster.features.logs.node.entries import selected
from cluster.features.logs.node.files import LogFile, comment_of, compressed, last_bytes
from cluster.features.logs.record import FORMAT, LogRecord
from cluster.features.logs.rules import StoredLog
from cluster.features.logs.steps import LineQuery
from cluster.model.units import SECOND_NS, Timestamp
from cluster.system.durable_files import TEMPORARY_SUFFIX, closing_descriptor, replace_file

RECORD: Final = "record.json"
COMPRESSED: Final = "log.gz"

_CHECKSUM: Final = b',"crc32":'
_ABANDONED_NS: Final = 60 * SECOND_NS  # nothing works on a directory for so long
_REPORTED_NS: Final = 7 * 24 * 3600 * SECOND_NS  # so long do searches say that a log was lost
_SECTOR_BYTES: Final = 512  # the unit of `st_blocks`


class _Format(msgspec.Struct):
    format: int


class _Checksum(msgspec.Struct):
    crc32: int | None = None  # stored logs may have none


class LogDirectory:
    """The kept logs of one cluster. Methods raise `OSError` if the disk fails or is full."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def add(self, record: LogRecord, paths: Sequence[Path]) -> None:
        """Keep the files of a log, which are given with the newest first."""
        for directory in (self.path.parent, self.path):
            directory.mkdir(mode=0o700, exist_ok=True)
        temporary = Path(tempfile.mkdtemp(TEMPORARY_SUFFIX, dir=self.path))
        try:
            for number, path in enumerate(paths):
                ending = ".log.gz" if path.suffix == ".gz" else ".log"
                with contextlib.suppress(FileNotFoundError):  # the engine has just rotated it
                    os.link(path, temporary / f"{number}{ending}")
            if any(temporary.iterdir()):
                replace_file(temporary / RECORD, [_encoded_record(record)])
                self.remove(record.container_id)
                temporary.rename(self.path / record.container_id)
        finally:
            shutil.rmtree(temporary, ignore_errors=True)

    def record(self, container_id: str) -> LogRecord | None:
        """Return the record of a log; None if it is missing, too new or beyond repair."""
        directory = self.path / container_id
        try:
            record = _decoded_record((directory / RECORD).read_bytes(), container_id)
        except FileNotFoundError:  # the log is being removed
            return None
        except OSError:
            record = None
        if record is None:
            with contextlib.suppress(OSError):
                record = _decoded_record(comment_of(directory / COMPRESSED), container_id)
        return record

    def records(self) -> Iterator[LogRecord]:
        """Iterate over the records of all logs."""
        return filter(None, map(self.record, self._names()))

    def damaged_records(self) -> set[str]:
        """Return the containers whose record is damaged; `record` may still find its copy."""
        damaged = set()
        for name in self._names():
            try:
                is_whole = _decoded_record((self.path / name / RECORD).read_bytes(), name)
            except FileNotFoundError:  # the log is being removed
                continue
            except OSError:
                is_whole = None
            if not (is_whole or name.endswith(TEMPORARY_SUFFIX) or self._is_newer(name)):
                damaged.add(name)
        return damaged

    def stored(self) -> list[StoredLog]:
        """Return all logs with their sizes."""
        found = []
        for record in self.records():
            directory = self.path / record.container_id
            with contextlib.suppress(FileNotFoundError):  # it has just been removed
                sectors = sum(path.stat().st_blocks for path in (directory, *directory.iterdir()))
                found.append(StoredLog(record, sectors * _SECTOR_BYTES))
        return found

    def open(self, container_id: str, stack: ExitStack) -> list[LogFile]:
        """Open the files of a log until `stack` ends, and return them with the oldest first."""
        # The links come first: they are removed only after the compressed file is in place.
        linked = open_files(self._links(container_id), stack)
        return open_files([self.path / container_id / COMPRESSED], stack) or linked

    def is_compressed(self, container_id: str) -> bool:
        """Whether `compress` has finished its work on a log."""
        return not self._links(container_id)

    def is_released(self, container_id: str) -> bool:
        """Whether the engine has removed its own names of a log's files."""
        return all(path.stat().st_nlink == 1 for path in self._links(container_id))

    def compress(self, record: LogRecord, max_bytes: int, is_wanted: Callable[[], bool]) -> None:
        """Replace the links of a log by one compressed file of its last `max_bytes`.

        Lines that a user has deleted are left out. The work is given up with an `OSError` when the
        disk is down to its reserve, or when it is no longer wanted.
        """
        directory = self.path / record.container_id

        def checked(blocks: Iterable[bytes]) -> Iterator[bytes]:
            for block in blocks:
                if not is_wanted():
                    raise InterruptedError("stackd stops")
                if self.room_bytes() < 0:
                    raise OSError(errno.ENOSPC, "the disk is down to its reserve")
                if block:
                    yield block

        if not (directory / COMPRESSED).exists():
            with ExitStack() as stack:
                unfinished = directory / f"{COMPRESSED}{TEMPORARY_SUFFIX}"
                stack.callback(unfinished.unlink, missing_ok=True)
                files = last_bytes(self.open(record.container_id, stack), max_bytes)
                blocks = selected(files, LineQuery(since=record.deleted_until))
                members = compressed(_encoded_record(record), checked(blocks))
                replace_file(directory / COMPRESSED, members)
        for path in self._links(record.container_id):
            path.unlink()

    def room_bytes(self) -> int:
        """Return the free space above the disk's reserve; negative if there is less than that.

        Missing inodes count as missing bytes.
        """
        disks = measure([str(self.path)])
        if not disks:
            return sys.maxsize
        [disk] = disks
        room_bytes = disk.free_bytes - disk.reserve_bytes
        if disk.lacks_inodes:
            return min(room_bytes, (disk.free_inodes - disk.reserve_inodes) * BYTES_PER_INODE)
        return room_bytes

    def remove(self, name: str) -> None:
        """Remove a log, if it exists."""
        (self.path / name / RECORD).unlink(missing_ok=True)
        shutil.rmtree(self.path / name, ignore_errors=True)

    def remove_unreadable(self, readable: set[str], now: Timestamp) -> None:
        """Remove the lines of logs without a valid record, since nobody could find or delete them.

        A damaged record itself stays for a while, so that searches report the loss.
        """
        for name in set(self._names()) - readable:
            directory = self.path / name
            with contextlib.suppress(FileNotFoundError):
                age_ns = abs(now - directory.stat().st_mtime_ns)
                if age_ns <= _ABANDONED_NS or self._is_newer(name) or self.record(name):
                    continue
                has_record = (directory / RECORD).exists() and not name.endswith(TEMPORARY_SUFFIX)
                files = [path for path in directory.iterdir() if path.name != RECORD]
                if not has_record or (not files and age_ns > _REPORTED_NS):
                    self.remove(name)
                    continue
                for path in files:
                    path.unlink()

    def _is_newer(self, name: str) -> bool:
        try:
            text = (self.path / name / RECORD).read_bytes()
            return msgspec.json.decode(text, type=_Format).format > FORMAT
        except OSError, msgspec.DecodeError, UnicodeError:
            return False

    def _names(self) -> list[str]:
        try:
            with os.scandir(self.path) as found:
                return [one.name for one in found if one.is_dir(follow_symlinks=False)]
        except FileNotFoundError:
            return []

    def _links(self, container_id: str) -> list[Path]:
        try:
            paths = list((self.path / container_id).iterdir())
        except FileNotFoundError:
            return []
        numbered = {path.name.partition(".")[0]: path for path in paths}
        return [numbered[number] for number in sorted(filter(str.isdecimal, numbered), key=int)]


def open_files(paths: Iterable[Path], stack: ExitStack) -> list[LogFile]:
    """Open those of a log's files that exist, and return them with the oldest first.

    `paths` begin with the newest. If the engine rotates them meanwhile, a file is found under two
    names, and counts once.
    """
    files: dict[int, LogFile] = {}
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            descriptor = stack.enter_context(closing_descriptor(os.open(path, os.O_RDONLY)))
            status = os.fstat(descriptor)
            file = LogFile(descriptor, is_compressed=path.suffix == ".gz", end=status.st_size)
            files.setdefault(status.st_ino, file)
    return list(reversed(files.values()))


def _decoded_record(text: bytes, container_id: str) -> LogRecord | None:
    with contextlib.suppress(msgspec.DecodeError, UnicodeError):
        record = msgspec.json.decode(text, type=LogRecord)
        checksum = msgspec.json.decode(text, type=_Checksum).crc32
        is_whole = checksum in (None, zlib.crc32(text.rpartition(_CHECKSUM)[0]))
        if is_whole and record.format == FORMAT and record.container_id == container_id:
            return record
    return None


def _encoded_record(record: LogRecord) -> bytes:
    """Return a record as JSON whose last member is the checksum of all that comes before it."""
    members = msgspec.json.encode(record).removesuffix(b"}")
    return b"%b%b%d}" % (members, _CHECKSUM, zlib.crc32(members))
