"""The state of a manager that left is kept for some days, complete, and then removed."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.ca.credentials_file import CredentialsFile
from cluster.ca.node_lock import NodeLock, new_unlock_key
from cluster.daemon.membership.membership_files import settled, write_member
from cluster.daemon.membership.state_archive import KEPT_DAYS, MOST, StateArchive
from cluster.daemon.membership.state_dir import StateDir
from cluster.model.ids import NodeId
from cluster.model.units import SECOND_NS, Timestamp
from cluster.replication.storage import holds_member
from cluster.runtime.clock import SystemClock
from tools.support.new_cluster import new_cluster

DAY_NS = 86_400 * SECOND_NS


def give_up(state_dir: StateDir, now: Timestamp, unlock_key: str = "") -> Path:
    membership, keys, state = new_cluster(2377)
    lock = NodeLock(state_dir.root)
    if unlock_key:
        lock.begin(unlock_key)
    write_member(state_dir, lock, membership, keys, state)
    if unlock_key:
        lock.complete()
    former = StateArchive(state_dir)
    place = former.place_for(now)
    former.begin(place)
    former.complete(place)
    state_dir.forget()
    return place


def test_a_restored_directory_is_the_former_manager(tmp_path: Path) -> None:
    state_dir = StateDir(tmp_path / "state")
    with state_dir.lock():
        place = give_up(state_dir, SystemClock().now())
        assert state_dir.load() is None
        assert place.stat().st_mode & 0o077 == 0
        for part in place.iterdir():
            part.rename(state_dir.root / part.name)
        found = settled(state_dir, NodeLock(state_dir.root))
        credentials = CredentialsFile(state_dir.certificates, NodeLock(state_dir.root)).load()
        assert credentials is not None
        assert credentials.identity.node_id == found.node_id
        assert holds_member(state_dir.raft)


def test_the_kept_state_of_a_locked_manager_stays_locked(tmp_path: Path) -> None:
    state_dir, unlock_key = StateDir(tmp_path / "state"), new_unlock_key()
    with state_dir.lock():
        place = give_up(state_dir, SystemClock().now(), unlock_key)
        assert not NodeLock(state_dir.root).is_locked
        for part in place.iterdir():
            part.rename(state_dir.root / part.name)
        lock = NodeLock(state_dir.root)
        assert lock.is_locked
        lock.unlock(unlock_key)
        assert CredentialsFile(state_dir.certificates, lock).load() is not None


def test_kept_states_are_removed_after_some_days_and_beyond_a_number(tmp_path: Path) -> None:
    state_dir = StateDir(tmp_path / "state")
    began = SystemClock().now()
    with state_dir.lock():
        places = [
            give_up(state_dir, Timestamp(began + number * DAY_NS)) for number in range(MOST + 1)
        ]
        former = StateArchive(state_dir)
        unfinished = former.place_for(Timestamp(began + 10 * SECOND_NS))
        former.root.joinpath(unfinished.name).mkdir()
        assert former.sweep(began, unfinished) == places[:0:-1]
        assert unfinished.is_dir()
        assert [place.is_dir() for place in places] == [False] + [True] * MOST
        assert former.sweep(Timestamp(began + (KEPT_DAYS + 2) * DAY_NS)) == [places[-1]]
        assert sorted(former.root.iterdir()) == [places[-1]]
        assert former.sweep(Timestamp(began + (KEPT_DAYS + MOST + 1) * DAY_NS)) == []


@pytest.mark.parametrize("moved", [(), ("certificates",), ("certificates", "raft")])
def test_an_interrupted_move_is_completed(tmp_path: Path, moved: tuple[str, ...]) -> None:
    state_dir = StateDir(tmp_path / "state")
    with state_dir.lock():
        membership, keys, state = new_cluster(2377)
        write_member(state_dir, NodeLock(state_dir.root), membership, keys, state)
        former = StateArchive(state_dir)
        place = former.prepare(SystemClock().now())
        for name in ("membership.json", *moved):
            (state_dir.root / name).rename(place / name)
        former.resume()
        state_dir.sweep()
        assert former.sweep(SystemClock().now()) == [place]
        kept = StateDir(place)
        assert kept.load() == membership
        assert kept.certificates.is_dir()
        assert holds_member(kept.raft)


def test_only_the_former_state_of_the_same_node_is_mentioned(tmp_path: Path) -> None:
    state_dir = StateDir(tmp_path / "state")
    with state_dir.lock():
        place = give_up(state_dir, SystemClock().now())
        former, kept = StateArchive(state_dir), StateDir(place).load()
        assert kept is not None
        mine = replace(kept, role="worker", raft_id=0)
        assert former.note([place], mine) == ""  # it has left that cluster and was brought back
        assert str(place) in former.note([place], replace(mine, generation=1))
        assert former.note([place], replace(mine, generation=1, node_id=NodeId("another"))) == ""
        assert former.note([], mine) == ""
