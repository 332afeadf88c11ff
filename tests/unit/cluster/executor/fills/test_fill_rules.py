"""Which changes of a project reach its volume, on a real disk."""

import os
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.executor.fills.fill_record import (
    Stamp,
)
from cluster.executor.fills.fill_rules import Delivery
from cluster.executor.fills.fill_warnings import warnings_of
from cluster.executor.fills.path_volume import PathVolume, Use
from cluster.executor.fills.volume_files import compare, content_of, locked_volume
from stack.engine_api.extensions import VolumeFill
from stack.engine_api.file_comparison import Comparison
from stack.engine_api.project_files import Archive, Entry, Origin, Overwrite
from tests.unit.cluster.executor.path_volumes import (
    a_volume,
    access,
    archive,
    content,
    deliver,
    git,
    overwrite,
    stamp,
    write,
)


@pytest.fixture
def top(tmp_path: Path) -> Path:
    return a_volume(tmp_path)


def test_an_unwritten_volume_follows_the_project_there_and_back(top: Path) -> None:
    first = {"a": "1", "d/b": "1", "link": "->a", "run": "1", ".env": "?1"}
    second = {"a": "2", "d/b": "1", "link": "->d", "run": "#!", "new/deep/c": "key"}
    for version, files in enumerate((first, second, first, second)):
        assert not deliver(top, git(files), version).withheld
        assert (content(top), content_of(top)) == (files, "given")
        assert (top / "new").exists() is (files is second)
        assert access(top / "run")[2] == (0o755 if files is second else 0o644)
    assert access(top / "new/deep/c")[2] == 0o600


def test_a_renamed_file_of_the_first_deployment_leaves_its_old_name(top: Path) -> None:
    deliver(top, {"old.conf": "1"})
    renamed = archive({"new.conf": "1"})
    expected = Comparison(content="given", changed=("new.conf",), removed=("old.conf",))
    assert compare(top, renamed, "data") == expected
    assert content(top) == {"old.conf": "1"}
    deliver(top, renamed, 2)
    assert content(top) == {"new.conf": "1"}
    assert compare(top, renamed, "data") == Comparison(content="given")


@pytest.mark.parametrize("is_written", [False, True])
def test_a_path_may_change_its_kind(top: Path, is_written: bool) -> None:
    own = {"log": "own"} if is_written else {}
    for version, files in enumerate(({}, {"x": "1"}, {"x/y": "2"}, {"x": "->a"}, {"x": "3"})):
        assert not deliver(top, git({"a": "", **files}), version).withheld
        write(top, own)
        assert content(top) == {"a": "", **files, **own}


def test_an_archive_without_files_removes_nothing(top: Path) -> None:
    deliver(top, {})
    assert not list(top.iterdir()), "initdb wants an empty directory"
    assert content_of(top) == "empty"
    deliver(top, {"d/a": "1"}, 2)
    deliver(top, {}, 3)
    deliver(top, Archive(), 4)
    assert content(top) == {"d/a": "1"}


def test_a_checkout_that_lacks_an_untracked_file_does_not_remove_it_from_data(top: Path) -> None:
    deliver(top, git({"a": "1", "local": "?1"}))
    write(top, {"log": "own"})
    assert not deliver(top, git({"a": "2", "other": "?1"}), 2).withheld
    edited = git({"a": "2", "local": "?2", "new/file": "?1"})
    assert compare(top, edited, "data").untracked == ("local", "new/file")
    assert not deliver(top, edited, 3).withheld
    assert content(top) == {"a": "2", "local": "?1", "log": "own"}


@pytest.mark.parametrize("origin", ["", "tracked", "untracked"])
def test_a_laptops_log_does_not_arrive_beside_an_sqlite_database(
    top: Path, tmp_path: Path, origin: Origin
) -> None:
    def sent() -> Archive:
        files = (
            Entry("data", one.name, "file", one.read_bytes(), origin=origin)
            for one in tmp_path.glob("app.db*")
        )
        return Archive(entries=tuple(files))

    with closing(sqlite3.connect(tmp_path / "app.db")) as laptop:
        laptop.executescript("pragma journal_mode=wal; create table t(a)")
    deliver(top, sent())
    with closing(sqlite3.connect(top / "app.db")) as production, production:
        production.executemany("insert into t values (?)", [("a row of text",)] * 1000)
    with closing(sqlite3.connect(tmp_path / "app.db", isolation_level=None)) as laptop:
        laptop.execute("insert into t values (1)")
        withheld = deliver(top, sent(), 2).withheld
    assert withheld == ([] if origin == "untracked" else ["app.db-shm", "app.db-wal"])
    with closing(sqlite3.connect(top / "app.db")) as production:
        assert production.execute("select count(*) from t").fetchone() == (1000,)


@pytest.mark.parametrize("origin", ["", "tracked"])
def test_a_laptops_manifest_does_not_replace_that_of_a_log_in_use(
    top: Path, origin: Origin
) -> None:
    first = {"aof/manifest": "1", "aof/1.base": "", "aof/1.incr": ""}
    deliver(top, archive(first, origin))
    write(top, {"aof/1.incr": "rows"})
    rewritten = {"aof/manifest": "2", "aof/2.base": "", "aof/2.incr": ""}
    assert deliver(top, archive(rewritten, origin), 2).in_the_way == ["aof/1.incr"]
    assert content(top) == first | {"aof/1.incr": "rows"}


SOURCE = {"main.py": "1", "lib/a.py": "1", "lib/b.py": "1", "lib/seed": "?1", "other/c.py": "1"}


@pytest.mark.parametrize(
    ("written", "edit", "with_git", "without_git"),
    [
        ({"lib/a.py": "own"}, "lib/a.py", "lib/a.py", "lib/a.py"),
        ({"lib/new": "own"}, "lib/new", "lib/new", "lib/new"),
        ({"lib/b.py": "own"}, "lib/a.py", "lib/b.py", "lib/b.py"),
        ({"lib/b.py": "own"}, "lib/new/deep", "lib/b.py", "lib/b.py"),
        ({"lib/b.py": "own"}, "other/c.py", "", ""),
        ({"lib/seed": "own"}, "lib/a.py", "", "lib/seed"),
        ({"lib/log": "own"}, "lib/a.py", "", "lib/log"),
        ({"lib/cache/x": "own"}, "lib/a.py", "", ""),
        ({"lib/cache/x": "own"}, "lib/new", "", "lib/cache"),
        ({"up/deep/x": "own"}, "up/deep/logo", "up", "up"),
        ({"lib/app.db": "own"}, "lib/app.db-wal", "lib/app.db", "lib/app.db"),
        ({"lib/a.py-journal": "own"}, "lib/a.py", "lib/a.py-journal", "lib/a.py-journal"),
        ({"lib/.env": "own"}, "lib/.env.example", "", "lib/.env"),
        ({"lib/__pycache__/a.pyc": "own"}, "lib/new", "", ""),
        ({"lib/.git/HEAD": "own"}, "lib/new", "", ""),
    ],
)
def test_changes_arrive_all_together_unless_something_of_a_container_is_in_the_way(
    tmp_path: Path, written: dict[str, str], edit: str, with_git: str, without_git: str
) -> None:
    for kind, obstacle in ((git, with_git), (archive, without_git)):
        top = a_volume(tmp_path / kind.__name__)
        deliver(top, kind(SOURCE))
        write(top, written)
        edited = SOURCE | {edit: "2", "main.py": "2"}
        told = compare(top, kind(edited), "data")
        plan = deliver(top, kind(edited), 2)
        assert plan.in_the_way == list(told.in_the_way) == ([obstacle] if obstacle else [])
        assert content(top) == (SOURCE if obstacle else edited) | written
        assert set(told.withheld if obstacle else told.changed) >= {edit, "main.py"}


def test_a_file_that_a_container_has_deleted_does_not_come_back(top: Path) -> None:
    deliver(top, git({"install": "1", "d/a": "1"}))
    (top / "install").unlink()
    assert content_of(top) == "written"
    assert deliver(top, git({"install": "2", "d/a": "1"}), 2).withheld == ["install"]
    assert not deliver(top, git({"d/a": "2"}), 3).withheld
    assert content(top) == {"d/a": "2"}


def test_a_changed_file_that_leaves_the_project_stays_and_withholds_nothing(top: Path) -> None:
    deliver(top, git({"settings": "1", "d/a": "1", "d/b": "1", "e/a": "1"}))
    write(top, {"settings": "own", "d/made": "own", "e/__pycache__/a.pyc": ""})
    assert deliver(top, git({"f/a": "1"}), 2).withheld == ["f", "d/a", "d/b", "e/a", "f/a"]
    plan = deliver(top, git({"e/b": "1"}), 3)
    assert (plan.withheld, plan.removed) == ([], ["d/a", "d/b", "e/a"])
    assert not deliver(top, git({"d/a": "1", "new": "1"}), 4).withheld
    assert content(top) == {"settings": "own", "d/made": "own", "d/a": "1", "new": "1"}
    assert not (top / "e").exists()


def test_owners_times_caches_and_mount_points_are_no_writes(top: Path) -> None:
    uses = Use(mount_points=("node_modules", "etc/key")), Use(subpath="data/db")
    deliver(top, {"a.py": "1"}, 1, *uses)
    (top / "node_modules").mkdir()
    write(top, {"etc/key": "", "__pycache__/a.pyc": "own"})
    (top / "a.py").touch()
    (top / "a.py").chmod(0o600)
    assert content_of(top) == "given"
    write(top, {"data/db/rows": "own"})
    assert content_of(top) == "written"


def test_a_file_that_is_only_found_equal_may_be_data_unless_git_tracks_it(top: Path) -> None:
    there = {"app.db": "rows", "src/main.py": "1"}
    write(top, there)
    assert compare(top, git(there), "data").changed == ("app.db", "src/main.py")
    assert not deliver(top, there).changed, "nothing needs a restart"
    assert content_of(top) == "written"
    assert deliver(top, there | {"app.db": "laptop"}, 2).withheld == ["app.db"]
    assert deliver(top, there | {"journal": "laptop"}, 3).withheld == ["journal"]
    assert not deliver(top, git({"src/main.py": "2", "src/new.py": "1"}), 4).withheld
    assert content(top) == {"app.db": "rows", "src/main.py": "2", "src/new.py": "1"}


@pytest.mark.parametrize(
    ("origin", "text", "expected"),
    [("tracked", "\0", "given"), ("", "1", "given"), ("", "\0", "written")],
)
def test_a_single_file_that_is_found_equal_is_the_projects_if_it_is_tracked_or_text(
    top: Path, origin: Origin, text: str, expected: str
) -> None:
    write(top, {"data": text})
    deliver(top, Archive(entries=(Entry("data", "", "file", text.encode(), origin=origin),)))
    assert content_of(top) == expected


def test_a_directory_that_was_taken_over_gets_edits_and_nothing_else(tmp_path: Path) -> None:
    own, top = tmp_path / "project", a_volume(tmp_path)
    many = {f"lib/{number}": str(number) for number in range(400)}
    write(own, {"a": "1", ".git/HEAD": "1", **many})
    top.rmdir()
    top.symlink_to(own)
    deliver(top, git({"a": "1", **many}))
    write(own, {"a": "edited in place"})
    edited = git({"a": "edited in place", **many})
    assert compare(top, edited, "data") == Comparison(content="written", changed=("a",))
    deliver(top, edited, 2)
    deliver(top, git({"a": "from a pipeline"}, overwrite=overwrite("")), 3)
    assert content(own) == {"a": "from a pipeline", ".git/HEAD": "1"}
    assert (os.listxattr(own), content_of(top)) == ([], "written")


def test_a_directory_that_was_taken_over_and_has_vanished_is_named(tmp_path: Path) -> None:
    (top := a_volume(tmp_path)).rmdir()
    top.symlink_to(tmp_path / "project")
    with pytest.raises(FailedPrecondition, match="project, which is missing"):
        deliver(top, {"a": "1"})


def test_overwriting_a_directory_removes_the_containers_files_there_once(top: Path) -> None:
    deliver(top, git({"db/app.db": "?1"}))
    write(top, {"db/app.db": "own", "db/app.db-wal": "own", "db/d/x": "own", "log": "own"})
    sent = git({"db/app.db": "?1", "db/new": "?1"}, overwrite=overwrite("db"))
    assert compare(top, sent, "data").overwritten == ("db/app.db", "db/app.db-wal", "db/d/x")
    deliver(top, sent, 2)
    assert content(top) == {"db/app.db": "?1", "db/new": "?1", "log": "own"}
    write(top, {"db/app.db": "later"})
    deliver(top, replace(sent, overwrite=overwrite("log", name="another")), 3)
    deliver(top, sent, 4)
    deliver(top, replace(sent, overwrite=Overwrite(paths=("",), id="old", until=1)), 5)
    assert content(top) == {"db/app.db": "later", "db/new": "?1"}


def test_a_rollback_does_not_carry_out_an_order_that_a_later_one_has_replaced(top: Path) -> None:
    skipped = Overwrite(paths=("db",), id="first", until=2**62)
    later = Overwrite(paths=("db",), id="second", until=2**62 + 1)
    deliver(top, {"db": "seed"}, 1)
    (top / "db").write_text("rows")
    deliver(top, archive({"db": "second"}, overwrite=later), 3)
    (top / "db").write_text("new rows")
    deliver(top, archive({"db": "first"}, overwrite=skipped), 4)
    assert content(top) == {"db": "new rows"}


def test_an_order_to_overwrite_is_not_repeated_on_data_that_was_restored(top: Path) -> None:
    deliver(top, {"app.db": "1"})
    write(top, {"app.db": "rows"})
    shutil.copytree(top, backup := top.with_name("backup"))
    order = overwrite("app.db")
    place = compare(top, archive({"app.db": "2"}, overwrite=order), "data").place
    sent = archive({"app.db": "2"}, overwrite=replace(order, place=place))
    deliver(top, sent, 2)
    assert content(top) == {"app.db": "2"}
    shutil.rmtree(top)
    backup.rename(top)
    assert deliver(top, sent, 2).withheld == ["app.db"]
    assert content(top) == {"app.db": "rows"}


def test_overwriting_a_file_removes_only_those_that_are_named_after_it(top: Path) -> None:
    write(top, dict.fromkeys(("app", "app.db", "app.db-wal", "app.dbx", "d/app.db"), "own"))
    plan = deliver(top, archive({"app.db": "1"}, overwrite=overwrite("app.db")))
    assert plan.overwritten == ["app.db", "app.db-wal"]
    assert content(top) == {"app.db": "1"} | dict.fromkeys(("app", "app.dbx", "d/app.db"), "own")


@pytest.mark.parametrize(
    ("edits", "paths"),
    [
        (("d/a", "other"), ["d/a"]),
        (("d/new/deep", "d/b"), ["d/b", "d/new"]),
        (("d/1", "d/2", "d/3", "d/4"), ["d"]),
    ],
)
def test_the_advice_of_a_task_delivers_what_was_withheld(
    top: Path, edits: tuple[str, ...], paths: list[str]
) -> None:
    first = {"d/a": "1", "d/b": "1"}
    deliver(top, git(first))
    write(top, {"d/a": "own"})
    edited = first | dict.fromkeys(edits, "2")
    plan, fill = deliver(top, git(edited), 2), VolumeFill(volume="v", path="data")
    assert not warnings_of(plan, fill, ["elsewhere"], is_file=False)
    [(text, advice)] = warnings_of(plan, fill, [""], is_file=False).items()
    assert text.endswith("were not delivered, as containers have written ./data/d/a in volume v")
    options = " ".join(f"--overwrite ./data/{one}" for one in paths)
    assert advice.endswith(f"run `stack deploy {options}`")
    assert not deliver(top, git(edited, overwrite=overwrite(*paths)), 3).withheld
    assert {content(top)[one] for one in edits} == {"2"}


def test_an_archive_of_a_part_leaves_the_rest_alone_and_overtakes_no_task(top: Path) -> None:
    deliver(top, {"main.py": "1", "conf/a": "1", "conf/b": "1"})
    deliver(top, archive({"conf/a": "3"}, parts=("conf",)), 3)
    assert content(top) == {"main.py": "1", "conf/a": "3"}
    deliver(top, {"main.py": "2", "conf/a": "2", "conf/b": "1"}, 2)
    assert content(top) == {"main.py": "2", "conf/a": "3"}
    deliver(top, {"main.py": "4", "conf/a": "4"}, 4)
    deliver(top, archive({"conf/a": "3"}, parts=("conf",)), 3)
    assert content(top) == {"main.py": "4", "conf/a": "4"}


def test_the_first_files_arrive_although_the_service_of_a_part_has_written(top: Path) -> None:
    deliver(top, Archive(), 2, Use(subpath="data/db"))
    write(top, {"data/db/rows": "own"})
    deliver(top, git({"main.py": "1", ".env": "?1", "data/db/log": "?1"}), 1, Use())
    assert content(top) == {"main.py": "1", ".env": "?1", "data/db/rows": "own"}


def test_not_even_the_first_files_arrive_beside_a_mounted_file_that_was_written(top: Path) -> None:
    deliver(top, git({"app.db": "?1"}, parts=("app.db",)), 2, Use(subpath="app.db"))
    write(top, {"app.db": "own"})
    deliver(top, git({"app.db": "?1", "app.db-wal": "?1", ".env": "?1"}), 1, Use())
    assert content(top) == {"app.db": "own", ".env": "?1"}


def test_each_part_obeys_an_order_to_overwrite_once(top: Path) -> None:
    write(top, {"a": "own", "db/b": "own"})
    deliver(top, archive({"db/b": "1"}, parts=("db",), overwrite=overwrite("")))
    write(top, {"db/b": "later"})
    deliver(top, archive({"a": "1", "db/b": "1"}, overwrite=overwrite("")), 2)
    assert content(top) == {"a": "1", "db/b": "later"}


@pytest.mark.parametrize(
    ("by", "is_applied"),
    [
        (Stamp("cluster", 10, 60, 9), False),  # restarted during the update
        (Stamp("cluster", 10, 11, 1), False),  # made before the update, and started late
        (Stamp("cluster", 61, 62, 9), True),  # a rollback
        (Stamp("cluster", 10, 30, 9), True),  # the cluster was restored from a backup
        (Stamp("another", 10, 60, 9), True),
    ],
)
def test_only_tasks_of_an_earlier_spec_leave_the_files_alone(
    top: Path, by: Stamp, is_applied: bool
) -> None:
    for text, one in (("new", Stamp("cluster", 50, 51, 5)), ("old", by)):
        with locked_volume(top) as volume:
            volume.deliver(Delivery(archive({"a": text}), "data", one))
    assert content(top) == {"a": "old" if is_applied else "new"}


def test_an_earlier_task_delivers_again_once_a_run_has_withdrawn(top: Path) -> None:
    deliver(top, {"a": "deployed"})
    deliver(top, {"a": "local edit"}, 5)
    assert not PathVolume(top).withdraw(stamp(4), Stamp())
    assert PathVolume(top).withdraw(stamp(5)._replace(version=101), Stamp())
    deliver(top, {"a": "deployed"})
    assert content(top) == {"a": "deployed"}


def test_a_file_that_is_found_equal_beside_a_conflict_stays_the_containers(top: Path) -> None:
    write(top, {"manifest": "log.1", "log.1": "rows"})
    assert deliver(top, git({"manifest": "log.1", "log.1": "seed"})).withheld == ["log.1"]
    assert deliver(top, git({"manifest": "log.2"}), 2).withheld == ["manifest"]
    assert content(top) == {"manifest": "log.1", "log.1": "rows"}


@pytest.mark.parametrize(("local_log", "withheld"), [("log.2", ["manifest"]), ("log.1", [])])
def test_a_newly_tracked_file_is_withheld_if_it_comes_with_a_further_log(
    top: Path, local_log: str, withheld: list[str]
) -> None:
    deliver(top, git({"manifest": "?log.1", "log.1": "?seed", "main.py": "1"}))
    write(top, {"log.1": "rows"})
    project = git({"manifest": "edited", local_log: "?local", "main.py": "1"})
    assert deliver(top, project, 2).withheld == withheld


def test_local_data_that_is_committed_later_does_not_arrive(top: Path) -> None:
    deliver(top, git({"manifest": "?log.1", "log.1": "?seed", "main.py": "1"}))
    write(top, {"log.1": "rows"})
    committed = git({"manifest": "log.2", "log.2": "local", "main.py": "1"})
    for version in (2, 3):
        assert deliver(top, committed, version).withheld == ["manifest", "log.2"]
