"""Who may use the files in the volume of a project's path, on a real disk."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.executor.fills.container_users import User, user_of
from cluster.executor.fills.file_access import Owner
from cluster.executor.fills.fill_rules import Delivery
from cluster.executor.fills.path_volume import PathVolume, Supply, Use
from cluster.executor.fills.volume_files import content_of
from stack.engine_api.project_files import Archive, Entry
from tests.unit.cluster.executor.path_volumes import (
    a_volume,
    access,
    as_root,
    deliver,
    git,
    stamp,
    write,
)


@pytest.fixture
def top(tmp_path: Path) -> Path:
    return a_volume(tmp_path)


APP, OTHER = Owner(1000, 1001), Owner(2000, 2001)
DEPLOYER = (501, 20)
TOP = Entry("data", "", "directory")
KEY = Entry("data", "key", "file", is_private=True, mode=0o400, owner=DEPLOYER, is_deployers=True)


def use(user: Owner, path: str = "", *, writes: bool = True) -> Use:
    return Use(subpath=path, writes=writes, user=User(user, user))


def admit(top: Path, user: Owner, path: str = "", *, writes: bool = True) -> None:
    deliver(top, Archive(), 1, use(user, path, writes=writes))


@as_root
def test_a_private_file_keeps_its_owner_unless_it_is_the_deployers_and_mounted(top: Path) -> None:
    foreign = replace(KEY, path="foreign", owner=(70, 70), is_deployers=False)
    of_root = replace(KEY, path=".env", owner=(0, 0))
    sent = Archive(entries=(TOP, KEY, foreign, of_root))
    deliver(top, sent, 1, use(OTHER, writes=False), use(APP), use(OTHER), use(Owner(), "key"))
    assert (access(top / "key"), access(top / ".env")) == ((*DEPLOYER, 0o400), (0, 0, 0o400))
    deliver(top, sent, 1, use(APP, "key", writes=False), use(APP, "foreign"))
    deliver(top, Archive(entries=(TOP, replace(KEY, content=b"2"), foreign)), 2)
    assert (access(top / "key"), access(top / "foreign")) == ((*APP, 0o400), (70, 70, 0o400))


@as_root
def test_a_private_file_that_a_writer_got_in_an_earlier_release_stays_with_it(top: Path) -> None:
    deliver(top, {"key": "key"}, 1, use(APP))
    deliver(top, Archive(entries=(TOP, replace(KEY, content=b"2", mode=0o600))), 2, use(APP))
    assert access(top / "key") == (*APP, 0o600)


@as_root
def test_empty_directories_stay_writable_for_the_users_of_the_project(top: Path) -> None:
    entries = (replace(TOP, mode=0o755, owner=(1000, 1000)), replace(TOP, path="d", mode=0o777))
    supply = Supply(Delivery(Archive(entries=entries), "data", stamp(1)))
    root = Owner(100_000, 200_000)
    PathVolume(top, root, root.uid).make_ready(supply, [use(root)])
    assert (access(top), access(top / "d")[2]) == ((101_000, 201_000, 0o755), 0o777)
    assert content_of(top) == "empty"


def test_the_mode_of_a_directory_with_data_is_left_to_the_containers(top: Path) -> None:
    write(top, {"PG_VERSION": "15"})
    top.chmod(0o700)
    assert not deliver(top, Archive(entries=(replace(TOP, mode=0o777),))).withheld
    assert access(top)[2] == 0o700


def test_no_file_arrives_that_runs_as_its_owner(top: Path) -> None:
    deliver(top, Archive(entries=(TOP, Entry("data", "sh", "file", mode=0o6755))))
    assert access(top / "sh")[2] == 0o755


@as_root
def test_nothing_in_a_directory_that_was_taken_over_changes_its_owner(tmp_path: Path) -> None:
    own, top = tmp_path / "project", a_volume(tmp_path)
    write(own, {"key": ""})
    before = access(own), access(own / "key")
    top.rmdir()
    top.symlink_to(own)
    sent = Archive(entries=(replace(TOP, mode=0o777, owner=APP), replace(KEY, origin="tracked")))
    deliver(top, sent, 1, use(APP), use(APP, "key"))
    assert (access(own), access(own / "key")) == before


@as_root
def test_the_first_user_who_writes_gets_what_root_has_once(top: Path) -> None:
    (top / "database").mkdir(mode=0o700)
    os.chown(top / "database", 999, 999)
    (top / "streamed").touch(mode=0o644)
    deliver(top, git({"d/my.cnf": "1"}))
    admit(top, Owner())
    admit(top, OTHER, writes=False)
    assert access(top) == (0, 0, 0o755)
    admit(top, APP)
    deliver(top, git({"d/my.cnf": "2", "d/new": "1"}), 2)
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
    assert access(top / "secret") == (0, 0, 0o600)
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
