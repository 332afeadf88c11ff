"""A project's files in a volume, on a real disk."""

from __future__ import annotations

import errno
import os
import stat
import zlib
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

from cluster.executor import fill_rules
from cluster.executor.container_users import user_of
from cluster.executor.fill_rules import RECORD_FILE, Record, Stamp, files_of
from cluster.executor.volume_files import ATTRIBUTE, Owner, Unapplied, locked_volume
from stack.engine_api.project_files import Entry, pack, unpack

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
NOTHING = Unapplied([], [])
APP, OTHER = Owner(1000, 1001), Owner(2000, 2001)


@pytest.fixture
def top(tmp_path: Path) -> Path:
    (top := tmp_path / "volume/_data").mkdir(parents=True)
    top.chmod(0o755)
    return top


def entries(files: Mapping[str, str]) -> dict[str, Entry]:
    """Files by path; "->" begins a link, "#!" a script and "key" a private file."""
    above = {str(one) for path in files for one in Path(path).parents} - {"."}
    made = [Entry("data", path, "directory") for path in ("", *above)]
    for path, text in files.items():
        kind = "link" if text.startswith("->") else "file"
        content = text.removeprefix("->").encode()
        made.append(Entry("data", path, kind, content, text[:2] == "#!", text[:3] == "key"))  # type: ignore[arg-type]
    return files_of(unpack(pack(made)), "data")


def deliver(top: Path, files: Mapping[str, str], version: int = 1) -> Unapplied:
    with locked_volume(top) as volume:
        return volume.deliver(entries(files), Stamp("cluster", version, 100, 0))


def admit(top: Path, user: Owner, path: str = "", *, writes: bool = True) -> None:
    with locked_volume(top) as volume:
        volume.admit(path, user, {0}, writes=writes)


def content(top: Path) -> dict[str, str]:
    return {
        str(one.relative_to(top)): f"->{one.readlink()}" if one.is_symlink() else one.read_text()
        for one in top.rglob("*")
        if one.is_symlink() or one.is_file()
    }


def access(path: Path) -> tuple[int, int, int]:
    status = path.lstat()
    return status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode)


def test_untouched_files_follow_the_project_there_and_back(top: Path) -> None:
    first = {"a": "1", "d/b": "1", "link": "->a", "run": "1"}
    second = {"a": "2", "d/b": "1", "link": "->d", "run": "#!", "new/deep/c": "key"}
    for version, files in enumerate((first, second, first, second)):
        assert deliver(top, files, version) == NOTHING
        assert content(top) == files
        assert (top / "new").exists() is (files is second)
        assert access(top / "run")[2] == (0o755 if files is second else 0o644)
    assert access(top / "new/deep/c")[2] == 0o600


def test_a_path_may_change_its_kind(top: Path) -> None:
    for version, text in enumerate(({}, {"x": "1"}, {"x/y": "2"}, {"x": "->a"}, {"x": "3"})):
        assert deliver(top, {"a": "", **text}, version) == NOTHING
        assert content(top) == {"a": "", **text}


def test_what_a_container_has_written_stays_and_is_named_until_both_are_equal(top: Path) -> None:
    deliver(top, dict.fromkeys(("changed", "deleted", "quiet", "gone"), "1"))
    for name in ("changed", "quiet", "made"):
        (top / name).write_text("own")
    for name in ("deleted", "gone"):
        (top / name).unlink()
    edited = {"changed": "2", "deleted": "2", "made": "2", "quiet": "1", "gone": "1"}
    for version in (2, 2, 3):
        assert deliver(top, edited, version) == (["changed", "deleted", "made"], [])
        assert content(top) == dict.fromkeys(("changed", "quiet", "made"), "own")
    (top / "changed").write_text("2")
    assert deliver(top, edited, 4).conflicts == ["deleted", "made"]
    deliver(top, edited | {"changed": "3"}, 5)
    assert content(top)["changed"] == "3"


def test_files_that_may_be_data_stay_when_they_leave_the_project(top: Path) -> None:
    deliver(top, {"seed/rows": "1", "a": "1"})
    deliver(top, {"seed/rows": "1", "a": "1", "later": "1", "touched": "1"}, 2)
    (top / "touched").write_text("own")
    assert deliver(top, {}, 3).staying == ["a", "later", "seed/rows", "touched"]
    assert deliver(top, {"a": "1"}, 4).staying == ["seed/rows", "touched"]
    assert content(top) == {"seed/rows": "1", "a": "1", "touched": "own"}
    assert deliver(top, {"a": "1"}, 5) == NOTHING, "later deployments do not repeat it"


def test_files_without_a_record_are_delivered_if_equal_and_else_the_containers(top: Path) -> None:
    deliver(top, {})
    assert not list(top.iterdir()), "initdb wants an empty directory"
    (top / "same").write_text("1")
    (top / "own").write_text("own")
    assert deliver(top, {"same": "1", "own": "1", "new": "1"}, 2).conflicts == ["own"]
    deliver(top, {"same": "2", "own": "2", "new": "2"}, 3)
    assert content(top) == {"same": "2", "own": "own", "new": "2"}


@pytest.mark.parametrize(
    ("stamp", "is_applied"),
    [
        (Stamp("cluster", 10, 60, 9), False),  # restarted during the update
        (Stamp("cluster", 10, 11, 1), False),  # made before the update, and started late
        (Stamp("cluster", 61, 62, 9), True),  # a rollback
        (Stamp("cluster", 10, 30, 9), True),  # the cluster was restored from a backup
        (Stamp("another", 10, 60, 9), True),
    ],
)
def test_only_tasks_of_an_earlier_spec_leave_the_files_alone(
    top: Path, stamp: Stamp, is_applied: bool
) -> None:
    for files, by in (({"a": "new"}, Stamp("cluster", 50, 51, 5)), ({"a": "old"}, stamp)):
        with locked_volume(top) as volume:
            volume.deliver(entries(files), by)
    assert content(top) == {"a": "old" if is_applied else "new"}


def test_tasks_that_start_at_once_leave_the_newest_files(top: Path) -> None:
    def start(version: int) -> Unapplied:
        return deliver(top, dict.fromkeys("abcdefgh", str(version)), version)

    with ThreadPoolExecutor(6) as threads:
        assert list(threads.map(start, (1, 2, 3, 1, 2, 3))) == [NOTHING] * 6
    assert content(top) == dict.fromkeys("abcdefgh", "3")


@pytest.mark.parametrize("after", ["old", "new", "third"])
@pytest.mark.parametrize("syncs", range(6))
def test_a_delivery_that_was_cut_off_is_completed_or_taken_back(
    top: Path, monkeypatch: pytest.MonkeyPatch, syncs: int, after: str
) -> None:
    def fsync(_: int, left: list[int] = [syncs]) -> None:  # noqa: B006
        left[0] -= 1
        if left[0] < 0:
            raise OSError(errno.EIO, "cut off")

    with locked_volume(top) as volume:
        volume.record.mounted.add("b")
    deliver(top, dict.fromkeys("abc", "old"))
    with monkeypatch.context() as patched:
        patched.setattr(os, "fsync", fsync)
        with pytest.raises(OSError, match="cut off"):
            deliver(top, dict.fromkeys("abc", "new"), 2)
    assert deliver(top, dict.fromkeys("abc", after), 3) == NOTHING
    assert content(top) == dict.fromkeys("abc", after)


def test_a_mounted_file_keeps_its_inode_and_others_are_replaced_in_one_step(top: Path) -> None:
    deliver(top, {"mounted": "a long text", "other": "old"})
    with (top / "mounted").open() as mounted, (top / "other").open() as other:
        with locked_volume(top) as volume:
            volume.record.mounted.add("mounted")
        deliver(top, {"mounted": "new", "other": "new"}, 2)
        assert (mounted.read(), other.read()) == ("new", "old")


def test_a_directory_that_is_mounted_stays_when_it_leaves_the_project(top: Path) -> None:
    deliver(top, {"a": "1"})
    deliver(top, {"a": "1", "d/f": "1"}, 2)
    with locked_volume(top) as volume:
        volume.record.mounted.add("d")
    assert deliver(top, {"a": "1"}, 3) == NOTHING
    assert not list((top / "d").iterdir())


def test_a_record_that_is_too_large_for_an_attribute_is_a_hidden_file(top: Path) -> None:
    many = {str(number): str(number) for number in range(400)}
    deliver(top, {"a": "1"})
    deliver(top, {"a": "2", **many}, 2)
    assert (top / RECORD_FILE).exists()
    assert deliver(top, {"a": "3"}, 3) == NOTHING
    assert content(top) == {"a": "3"}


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
    left = deliver(top, dict.fromkeys(("d/f", "d/g", "f", "pipe"), "2"), 2)
    assert left.conflicts == ["d/f", "d/g", "f", "pipe"]
    for user in (APP, OTHER):
        admit(top, user)
    with locked_volume(top) as volume:
        for path in ("d", "d/f", "f", "pipe"):
            with pytest.raises(OSError, match=r"link|directory"), volume.opened(path):
                pass
        with pytest.raises(NotADirectoryError):
            volume.provide("d/new", None)
    assert content(outside) == {"f": "1"}
    assert (access(outside), access(outside / "f")) == before


def test_a_record_that_is_damaged_or_names_other_places_counts_as_none(top: Path) -> None:
    (beside := top.with_name("beside")).write_text("1")
    one = fill_rules.delivered(Entry("", "", "file", b"1"), is_first=False)
    wrong = fill_rules.encoded(Record(files={"../beside": one}, archive=b"x"))
    for stored in (wrong, b"text", zlib.compress(b"\xc1")):
        os.setxattr(top, ATTRIBUTE, stored)
        assert deliver(top, {"a": "1"}) == NOTHING
    assert beside.exists()


def test_a_record_names_its_format_and_one_of_another_counts_as_none() -> None:
    members = msgspec.msgpack.decode(zlib.decompress(fill_rules.encoded(Record(archive=b"x"))))
    assert members == {"format": 1, "archive": b"x"}
    for number, archive in ((1, b"x"), (2, b"")):
        stored = zlib.compress(msgspec.msgpack.encode(members | {"format": number}))
        assert fill_rules.decoded(stored).archive == archive


@as_root
def test_the_first_user_who_writes_gets_what_root_has_once(top: Path) -> None:
    (top / "database").mkdir(mode=0o700)
    os.chown(top / "database", 999, 999)
    (top / "streamed").touch(mode=0o644)
    deliver(top, {"d/my.cnf": "1"})
    admit(top, Owner())
    admit(top, OTHER, writes=False)
    assert access(top) == (0, 0, 0o755)
    admit(top, APP)
    deliver(top, {"d/my.cnf": "2", "d/new": "1"}, 2)
    assert access(top) == access(top / "d") == (*APP, 0o755)
    assert {access(top / one) for one in ("streamed", "d/my.cnf", "d/new")} == {(*APP, 0o644)}
    assert access(top / "database") == (999, 999, 0o700)
    os.chown(top, 0, 0)
    admit(top, APP)
    assert access(top) == (0, 0, 0o755), "the container has chosen that"


@as_root
def test_further_users_get_access_without_a_file_that_all_may_write(top: Path) -> None:
    deliver(top, {"my.cnf": "1", "secret": "key"})
    admit(top, OTHER, writes=False)
    assert access(top / "secret") == (*OTHER, 0o600)
    admit(top, APP)
    admit(top, OTHER)
    assert (access(top), access(top / "my.cnf")) == ((1000, 2001, 0o775), (1000, 2001, 0o664))
    admit(top, Owner(3000, 3000))
    deliver(top, {"my.cnf": "2", "new": "1", "secret": "key"}, 2)
    assert [access(top / one)[2] for one in ("", "my.cnf", "new")] == [0o777, 0o664, 0o664]


@as_root
def test_the_directory_of_a_database_is_not_opened_to_a_second_user(top: Path) -> None:
    admit(top, APP)
    top.chmod(0o700)
    admit(top, OTHER)
    assert access(top) == (*APP, 0o700)


@pytest.mark.parametrize(
    ("user", "variables", "expected"),
    [
        ("", [], None),
        ("root", ["PUID=0"], None),
        ("app", ["PUID=5"], (70, 71)),
        ("70", [], (70, 71)),
        ("1234", [], (1234, 0)),
        ("app:staff", [], (70, 50)),
        ("1234:77", [], (1234, 77)),
        ("unknown", [], None),
        ("root", ["PUID=5", "PGID=6"], (5, 6)),
        ("", ["USER_UID=5"], (5, 5)),
        ("", ["UID=me", "PUID=-1"], None),
    ],
)
def test_the_user_of_a_container(user: str, variables: list[str], expected: Owner | None) -> None:
    passwd = b"root:x:0:0::/:\n# note\napp:x:70:71::/:\n"
    assert user_of(user, variables, passwd, b"root:x:0:\nstaff:x:50:app\n") == expected
