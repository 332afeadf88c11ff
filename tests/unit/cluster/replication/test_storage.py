import random
import zipfile
from pathlib import Path

import pytest

from cluster.errors import FatalStorageError
from cluster.raft.entry import ConfState, Entry, HardState, Snapshot
from cluster.replication.storage import RaftStorage, Recovered
from tests.support.simulated_disk import Died, SimulatedDisk, simulated_disks
from tools.support.random_cases import seeds

CONF = ConfState((1,))
START = Snapshot(1, 1, CONF)
SEGMENT = 4096


def entries(first: int, last: int, term: int = 1) -> list[Entry]:
    return [Entry(index, term, b"x" * 100) for index in range(first, last + 1)]


def member(directory: Path) -> RaftStorage:
    return RaftStorage.create(directory, START, b"start", segment_bytes=SEGMENT)


def reopen(directory: Path) -> Recovered:
    storage = RaftStorage(directory, segment_bytes=SEGMENT)
    storage.close()
    return storage.recovered


def fill(storage: RaftStorage) -> tuple[Snapshot, Snapshot]:
    """Write 300 entries, with snapshots at 100 and 200, and return those."""
    taken = Snapshot(100, 1, CONF), Snapshot(200, 1, CONF)
    for index in range(2, 301):
        storage.persist(entries(index, index), HardState(1, 1, index - 1))
        for snapshot in taken:
            if index == snapshot.index + 10:
                storage.save_snapshot(snapshot, b"at %d" % snapshot.index)
                storage.persist(snapshot=snapshot)
    return taken


def test_a_new_member_starts_from_its_snapshot(tmp_path: Path) -> None:
    member(tmp_path).close()
    assert reopen(tmp_path) == Recovered(START, b"start", HardState(1, 0, 1), [])


def test_a_restart_finds_the_newest_snapshot_and_the_entries_after_it(tmp_path: Path) -> None:
    storage = member(tmp_path)
    _, newest = fill(storage)
    storage.close()
    for _ in range(2):
        found = reopen(tmp_path)
        assert (found.snapshot, found.data) == (newest, b"at 200")
        assert found.hard == HardState(1, 1, 299)
        assert list(found.entries) == entries(201, 300)


def test_old_files_are_removed(tmp_path: Path) -> None:
    storage = member(tmp_path)
    fill(storage)
    storage.close()
    first = min((tmp_path / "log").glob("*.wal")).stem
    assert int(first) > 1
    assert sorted(path.name[17:20] for path in (tmp_path / "snapshots").iterdir()) == ["100", "200"]


def test_a_damaged_snapshot_is_replaced_by_the_one_before_it(tmp_path: Path) -> None:
    storage = member(tmp_path)
    older, _ = fill(storage)
    storage.close()
    newest_file = max((tmp_path / "snapshots").iterdir())
    newest_file.write_bytes(newest_file.read_bytes()[:-1])
    for _ in range(2):
        found = reopen(tmp_path)
        assert (found.snapshot, found.data) == (older, b"at 100")
        assert list(found.entries) == entries(101, 300)


def test_a_snapshot_that_the_log_does_not_reach_is_refused(tmp_path: Path) -> None:
    storage = member(tmp_path)
    fill(storage)
    storage.close()
    for path in (tmp_path / "snapshots").iterdir():
        path.write_bytes(b"")
    with pytest.raises(FatalStorageError, match="the snapshot is damaged"):
        reopen(tmp_path)


def test_a_received_snapshot_is_used_after_a_crash_before_it_was_recorded(tmp_path: Path) -> None:
    storage = member(tmp_path)
    storage.persist(entries(2, 50), HardState(1, 1, 20))
    received = Snapshot(40, 3, ConfState((1, 2, 3)))
    storage.save_snapshot(received, b"received")
    storage.close()
    assert reopen(tmp_path) == Recovered(received, b"received", HardState(1, 1, 20), [])
    storage = RaftStorage(tmp_path, segment_bytes=SEGMENT)
    storage.persist(entries(41, 42, term=3), HardState(3, 0, 41))
    storage.close()
    found = reopen(tmp_path)
    assert (found.snapshot, list(found.entries)) == (received, entries(41, 42, term=3))


def replace_below_the_newest_segment(directory: Path) -> tuple[Snapshot, list[Entry]]:
    """Have a leader replace entries of an older segment, and let that segment go."""
    member(directory).close()
    storage = RaftStorage(directory, segment_bytes=SEGMENT)
    storage.persist(entries(2, 10), HardState(1, 0, 7))
    storage.close()
    storage = RaftStorage(directory, segment_bytes=SEGMENT)  # a new segment begins
    storage.persist(entries(11, 12), HardState(1, 0, 7))
    storage.persist(entries(9, 20, term=2), HardState(2, 2, 20))
    newest = Snapshot(18, 2, CONF)
    for snapshot in (Snapshot(15, 2, CONF), newest):
        storage.save_snapshot(snapshot, b"state")
        storage.persist(snapshot=snapshot)
    storage.close()
    return newest, entries(19, 20, term=2)


def test_a_log_whose_first_entries_were_replaced_can_be_opened(tmp_path: Path) -> None:
    newest, left = replace_below_the_newest_segment(tmp_path)
    assert len(list((tmp_path / "log").glob("*.wal"))) == 1
    for _ in range(2):
        assert reopen(tmp_path) == Recovered(newest, b"state", HardState(2, 2, 20), left)


def test_a_log_that_an_earlier_release_refused_can_be_opened(tmp_path: Path) -> None:
    """The recorded one was written by the release that refused to open it."""
    with zipfile.ZipFile(Path(__file__).with_name("conflict_below_the_log.zip")) as recorded:
        recorded.extractall(tmp_path)
    (tmp_path / "raft/data-key").chmod(0o600)
    found = reopen(tmp_path / "raft")
    assert (found.snapshot.index, found.data, found.hard) == (18, b"s18", HardState(2, 2, 20))
    assert found.entries == [Entry(19, 2, b"y"), Entry(20, 2, b"y")]


def test_a_log_that_begins_after_the_snapshot_is_rejected_with_a_fix(tmp_path: Path) -> None:
    storage = member(tmp_path)
    fill(storage)
    storage.close()
    for path in sorted((tmp_path / "log").glob("*.wal"))[:-1]:
        path.unlink()
    with pytest.raises(
        FatalStorageError,
        match=rf"{tmp_path / 'log'}: .* begins at entry \d+, .* ends at entry 200; .*join again",
    ):
        reopen(tmp_path)


@pytest.mark.parametrize("seed", seeds(20))
def test_a_batch_whose_sync_failed_is_written_again_before_it_counts(seed: int) -> None:
    """The kernel shows it after the restart, though a part of it never reached the disk."""
    rng = random.Random(seed)
    disk = SimulatedDisk(rng)
    with simulated_disks(rng):
        storage = member(disk.root / "raft")
        storage.persist(entries(2, 5), HardState(1, 0, 1))
        disk.sync_fails = 1.0
        with pytest.raises(FatalStorageError, match="cannot sync: Input/output error"):
            storage.persist(entries(6, 9), HardState(1, 1, 4))
        disk.sync_fails = 0.0
        disk.restart(power_lost=False)
        found = reopen(disk.root / "raft")
        assert found == Recovered(START, b"start", HardState(1, 1, 4), entries(2, 9))
        disk.restart(power_lost=True)
        assert reopen(disk.root / "raft") == found


def test_a_snapshot_whose_name_was_not_synced_is_durable_before_it_counts() -> None:
    rng = random.Random(1)
    disk = SimulatedDisk(rng)
    received = Snapshot(40, 3, CONF)
    with simulated_disks(rng):
        storage = member(disk.root / "raft")
        disk.die_after(6)  # created, written in three parts, synced, renamed
        with pytest.raises(Died):
            storage.save_snapshot(received, b"received")
        disk.restart(power_lost=False)
        assert reopen(disk.root / "raft").snapshot == received
        disk.restart(power_lost=True)
        assert reopen(disk.root / "raft").snapshot == received
