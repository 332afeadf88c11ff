"""How a project's files and their record are written to a volume, on a real disk."""

import errno
import hashlib
import io
import os
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import BinaryIO

import msgspec
import pytest

from cluster.errors import Unavailable
from cluster.executor.fills import volume_tree
from cluster.executor.fills.container_users import User
from cluster.executor.fills.file_access import Owner
from cluster.executor.fills.fill_record import (
    Record,
    decoded,
    delivered,
    encoded,
)
from cluster.executor.fills.fill_rules import Delivery
from cluster.executor.fills.path_volume import PathVolume, Supply, Use
from cluster.executor.fills.volume_changes import Staging
from cluster.executor.fills.volume_files import compare_names, content_of
from cluster.system.durable_files import open_directory
from stack.engine_api.project_files import Archive, Entry, Stored
from stack.engine_api.volume_markers import RECORD_ATTRIBUTE
from tests.unit.cluster.executor.path_volumes import (
    a_volume,
    access,
    archive,
    as_root,
    content,
    deliver,
    overwrite,
    stamp,
    write,
)


@pytest.fixture
def top(tmp_path: Path) -> Path:
    return a_volume(tmp_path)


def test_tasks_that_start_at_once_leave_the_newest_files(top: Path) -> None:
    def start(version: int) -> list[str]:
        return deliver(top, dict.fromkeys("abcdefgh", str(version)), version).withheld

    with ThreadPoolExecutor(6) as threads:
        assert not any(threads.map(start, (1, 2, 3, 1, 2, 3)))
    assert content(top) == dict.fromkeys("abcdefgh", "3")


@pytest.mark.parametrize("after", ["old", "new", "third"])
@pytest.mark.parametrize("syncs", range(9))
def test_a_delivery_that_was_cut_off_is_completed_or_taken_back(
    top: Path, monkeypatch: pytest.MonkeyPatch, syncs: int, after: str
) -> None:
    def fsync(_: int, left: list[int] = [syncs]) -> None:  # noqa: B006
        left[0] -= 1
        if left[0] < 0:
            raise OSError(errno.EIO, "cut off")

    def files(text: str) -> dict[str, str]:
        return dict.fromkeys(("a", "b", "c", text), text)

    deliver(top, files("old"), 1, Use(subpath="b"))
    with monkeypatch.context() as patched:
        patched.setattr(os, "fsync", fsync)
        with pytest.raises(OSError, match="cut off"):
            deliver(top, files("new"), 2)
    assert not deliver(top, files(after), 3).withheld
    assert (content(top), content_of(top)) == (files(after), "given")


def stored(files: dict[str, bytes]) -> Delivery:
    entries = (
        Entry("data", path, "file", stored=Stored(hashlib.sha256(data).digest(), len(data)))
        for path, data in files.items()
    )
    return Delivery(Archive(entries=tuple(entries)), "data", stamp(2))


def test_only_changed_files_are_fetched_and_none_arrives_if_one_cannot_be(top: Path) -> None:
    fetched = []

    def fetch(entry: Entry) -> BinaryIO:
        fetched.append(entry.path)
        if entry.path == "c":
            raise Unavailable("no manager responds")
        return io.BytesIO(b"2")

    deliver(top, dict.fromkeys("abc", "1"))
    with pytest.raises(Unavailable):
        PathVolume(top).make_ready(Supply(stored({"a": b"1", "b": b"2", "c": b"2"}), fetch), ())
    assert (fetched, content(top)) == (["b", "c"], dict.fromkeys("abc", "1"))


def test_what_a_container_writes_while_files_are_fetched_withholds_them(top: Path) -> None:
    def fetch(_: Entry) -> BinaryIO:
        write(top, {"app.db": "own"})
        return io.BytesIO(b"2")

    deliver(top, {"app.db": "1"})
    supply = Supply(stored({"app.db": b"1", "app.db-wal": b"2"}), fetch)
    assert PathVolume(top).make_ready(supply, ()).withheld == ["app.db-wal"]
    assert content(top) == {"app.db": "own"}


def test_a_mounted_file_keeps_its_inode_and_others_are_replaced_in_one_step(top: Path) -> None:
    deliver(top, {"mounted": "a long text", "other": "old"}, 1, Use(subpath="mounted"))
    with (top / "mounted").open() as mounted, (top / "other").open() as other:
        deliver(top, {"mounted": "new", "other": "new"}, 2)
        assert (mounted.read(), other.read()) == ("new", "old")


def test_a_directory_that_is_mounted_stays_when_it_leaves_the_project(top: Path) -> None:
    deliver(top, {"a": "1", "d/e/f": "1"}, 1, Use(subpath="d/e"))
    assert not deliver(top, {"a": "1"}, 2).withheld
    assert not list((top / "d/e").iterdir())


def test_a_file_is_read_once_until_it_changes_even_if_it_keeps_its_size_and_time(
    top: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_bytes() -> int:
        return int(Path("/proc/thread-self/io").read_text().split()[1])

    monkeypatch.setattr(volume_tree, "_SETTLED_NS", 0)
    deliver(top, {"a": "1" * 2**20})
    time.sleep(0.02)  # so that the next change has another time
    assert content_of(top) == "given"
    before = read_bytes()
    assert content_of(top) == "given"
    assert read_bytes() - before < 2**20
    times = (top / "a").stat()
    write(top, {"a": "2" * 2**20})
    os.utime(top / "a", ns=(times.st_atime_ns, times.st_mtime_ns))
    assert content_of(top) == "written"


def test_a_delivery_reads_no_file_that_an_earlier_one_has_written(
    top: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Staging, "sync", lambda _: time.sleep(0.02))  # the clock moves on
    deliver(top, {"a": "1", "d/b": "1"})
    with monkeypatch.context() as patched:
        patched.delattr(volume_tree, "_digest_of_file")
        assert deliver(top, {"a": "2", "d/b": "1"}, 2).changed == ["a"]
        assert content_of(top) == "given"
    write(top, {"a": "3"})
    assert content_of(top) == "written"


def test_a_file_that_is_placed_as_soon_as_it_is_written_is_not_taken_on_trust(top: Path) -> None:
    write(top, {"a": "container's"})
    status = (top / "a").stat()
    same_tick = os.stat_result(status, {"st_mtime_ns": status.st_ctime_ns})
    wanted = delivered(Entry("data", "a", "file", b"the project"))
    volume_tree.remember_written(same_tick, status, wanted.digest)
    with open_directory(top) as descriptor:
        assert not volume_tree.VolumeTree(descriptor).has("a", wanted)


def test_the_names_that_would_go_are_found_without_a_look_at_the_files(
    top: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    deliver(top, {"a": "1", "d/b": "1", "e/c": "1"})
    monkeypatch.delattr(volume_tree.VolumeTree, "_is_as_delivered")
    assert compare_names(top, archive({"a": ""}), "data").removed == ("d/b", "e/c")
    assert compare_names(top, archive({}, parts=("e",)), "data").removed == ("e/c",)


def test_a_record_holds_50000_long_paths_that_are_all_being_replaced() -> None:
    one = delivered(Entry("data", "a", "file", b"1", origin="untracked"))
    files = {f"{'node_modules/' * 15}{number}": one for number in range(50_000)}
    record = Record(files=files, pending=dict(files))
    assert decoded(encoded(record)) == record


@as_root
def test_links_and_pipes_in_a_volume_are_not_followed(top: Path, tmp_path: Path) -> None:
    (outside := tmp_path / "outside").mkdir()
    (outside / "f").write_text("1")
    before = access(outside), access(outside / "f")
    deliver(top, {"d/f": "1", "f": "1", "pipe": "1"})
    for name in ("d/f", "f", "pipe"):
        (top / name).unlink()
    (top / "d").rmdir()
    (top / "d").symlink_to(outside)
    (top / "f").symlink_to(outside / "f")
    os.mkfifo(top / "pipe")
    edited = dict.fromkeys(("d/f", "d/g", "f", "pipe"), "2")
    users = (Use(user=User(one, one)) for one in (Owner(1000, 1000), Owner(2000, 2000)))
    assert deliver(top, edited, 2, *users).withheld == list(edited)
    for path in ("d", "d/f", "d/new", "f", "pipe"):
        with pytest.raises(OSError, match=r"link|directory"):
            deliver(top, edited, 2, Use(subpath=path))
    deliver(top, archive(edited, overwrite=overwrite("d/f", "d/g", "f", "pipe")), 3)
    assert (content(top), content(outside)) == (edited, {"f": "1"})
    assert (access(outside), access(outside / "f")) == before


def test_a_record_that_is_damaged_or_names_other_places_counts_as_none(top: Path) -> None:
    (beside := top.with_name("beside")).write_text("1")
    wrong = encoded(Record(files={"../beside": delivered(Entry("", "", "file", b"1"))}))
    for data in (wrong, b"text", zlib.compress(b"\xc1")):
        os.setxattr(top, RECORD_ATTRIBUTE, data)
        assert not deliver(top, {"a": "1"}).withheld
    assert beside.exists()


def test_a_record_names_its_format_and_one_of_another_counts_as_none() -> None:
    members = msgspec.msgpack.decode(zlib.decompress(encoded(Record(torn="x"))))
    assert members == {"format": 2, "torn": "x"}
    later = zlib.compress(msgspec.msgpack.encode(members | {"format": 3}))
    assert decoded(later) == Record()


# Release 0.4.0 wrote these: after the files "a" and "d/seed", and after a deployment without "d".
FIRST_FILL = bytes.fromhex(
    "789c6b5996965f949b58c2b8342d3327b5b87961e2e4239c69d96d9b8aff9bfc79789671c9e18529409194c71b8e"
    "38cdf823237296f1ede16529fac5a9a929e80a97271625676496a51ee110b46257f413dcf777697149626ec194e5"
    "c939a5c525a945ac290c000b873504"
)
WITH_A_LEFTOVER = bytes.fromhex(
    "789c6b5996965f949b58c2b8342d3327b5b87961e2e4239c69d96d9b8aff9bfc79789671c9e18529409194c71b8e"
    "38cdf823237296f1ede16529fac5a9a929e80a97271625676496a51ee198b553f4e4ba1dcffc97169724e6164c59"
    "9e9c535a5c925ac496c20000426c3744"
)


@pytest.mark.parametrize(("record", "seen"), [(FIRST_FILL, "given"), (WITH_A_LEFTOVER, "written")])
def test_files_of_a_first_fill_in_format_1_stay_when_they_leave_the_project(
    top: Path, record: bytes, seen: str
) -> None:
    write(top, {"a": "1", "d/seed": "1"})
    os.setxattr(top, RECORD_ATTRIBUTE, record)
    assert content_of(top) == seen
    assert not deliver(top, {"a": "older task"}, 1).changes
    assert not deliver(top, {"a": "2"}, 9).withheld
    assert (content(top), content_of(top)) == ({"a": "2", "d/seed": "1"}, "written")


def test_a_restart_leaves_a_record_of_format_1_as_it_is(top: Path) -> None:
    write(top, {"a": "1", "d/seed": "1"})
    os.setxattr(top, RECORD_ATTRIBUTE, FIRST_FILL)
    assert not deliver(top, {"a": "1", "d/seed": "1"}, 5, Use()).changed
    assert os.getxattr(top, RECORD_ATTRIBUTE) == FIRST_FILL
