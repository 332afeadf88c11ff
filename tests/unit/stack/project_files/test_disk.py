"""What is read of a mounted path, on a real disk."""

import hashlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from stack.engine_api.project_files import Stored, pack, unpack
from stack.project_files.content import LARGE, READ_ONLY, WRITABLE, Content, Limits
from stack.project_files.disk import ProjectDisk


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for name in ("compose.yml", "conf/a", "conf/sub/b", "other/c", "../secret"):
        (tmp_path / "shop" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "shop" / name).write_text(name)
        (tmp_path / "shop" / name).chmod(0o644)
    return tmp_path / "shop"


def read(project: Path, path: str = "conf", limits: Limits = READ_ONLY) -> Content:
    disk = ProjectDisk(str(project), str(project / "compose.yml"))
    content = disk.read(os.path.normpath(project / path), (), limits)
    unpack(pack(content.entries))
    return content


def test_times_and_the_umask_do_not_count(project: Path) -> None:
    (project / "conf/a").chmod(0o755)
    clone = shutil.copytree(project, project.with_name("clone"))
    for path in clone.rglob("*"):
        path.chmod(path.stat().st_mode & ~0o077)
        os.utime(path, (0, 0))
    assert pack(read(clone).entries) == pack(read(project).entries)
    (project / "conf/sub/b").chmod(0o600)
    marked = [(one.path, one.is_executable, one.is_private) for one in read(project).entries]
    assert {("a", True, False), ("sub/b", False, True)} < set(marked)


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        ("../a", {"sub/link": ("link", b"../a")}),
        ("gone", {"sub/link": ("link", b"gone")}),
        ("link", {"sub/link": ("link", b"link")}),
        ("{project}/conf/a", {"sub/link": ("link", b"../a")}),
        ("../../conf/a", {"sub/link": ("link", b"../a")}),
        ("../../other/c", {"sub/link": ("file", b"other/c")}),
        ("../../other", {"sub/link": ("directory", b""), "sub/link/c": ("file", b"other/c")}),
        ("../../../secret", "outside the project"),
        ("../../gone", "does not exist"),
        ("../..", "contains it"),
    ],
)
def test_where_a_link_leads_decides_what_travels(
    project: Path, target: str, expected: object
) -> None:
    (project / "conf/sub/link").symlink_to(target.format(project=project))
    content = read(project)
    found = {one.path: (one.kind, one.content) for one in content.entries if "link" in one.path}
    if isinstance(expected, str):
        assert not found
        assert expected in content.left_out[0]
    else:
        assert (found, content.left_out) == (expected, ())


def test_a_mounted_link_is_followed_only_within_the_project(project: Path) -> None:
    (project / "in").symlink_to("other/c")
    (project / "out").symlink_to("..")
    assert [(one.top, one.content) for one in read(project, "in").entries] == [("in", b"other/c")]
    assert "outside the project" in read(project, "out/secret").problem
    assert read(project, "../secret").entries[0].top == "../secret"


def test_a_pipe_is_never_opened(project: Path) -> None:
    os.mkfifo(project / "conf/pipe")
    assert read(project).left_out == ("conf/pipe is a socket, device or pipe",)
    assert read(project, "conf/pipe").problem == "is a socket, device or pipe"


def test_a_name_that_is_no_text_is_named(project: Path) -> None:
    (project / os.fsdecode(b"conf/caf\xe9")).touch()
    assert read(project).problem == "has a file whose name is not UTF-8, b'caf\\xe9'"


def test_a_link_that_leads_to_itself_cannot_be_mounted(project: Path) -> None:
    (project / "loop").symlink_to("loop")
    assert read(project, "loop").problem


def test_reading_stops_at_the_limits(project: Path) -> None:
    assert not read(project, limits=Limits(16, 4)).is_large
    assert read(project, limits=Limits(15, 4)).is_large
    assert read(project, limits=Limits(16, 3)).is_large
    with (project / "conf/huge").open("wb") as file:
        file.truncate(1 << 40)
    assert read(project).is_large


def git(directory: Path, *arguments: str) -> None:
    subprocess.run(["git", "-C", str(directory), *arguments], check=True, capture_output=True)


def track(directory: Path, *paths: str) -> None:
    git(directory, "init")
    git(directory, "add", *paths)


def origins(project: Path, path: str = "conf", limits: Limits = WRITABLE) -> dict[str, str]:
    return {one.path: one.origin for one in read(project, path, limits).entries}


def unusual(project: Path, limits: Limits) -> dict[str, object]:
    entries = read(project, limits=limits).entries
    return {one.path: (one.mode, one.owner, one.is_deployers) for one in entries if one.mode}


def has_untracked(project: Path, *without: str, since_ns: int = 0) -> bool:
    disk = ProjectDisk(str(project), str(project / "compose.yml"))
    return disk.has_untracked(
        str(project / "conf"), [str(project / one) for one in without], since_ns
    )


needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="changes owners")


def test_entries_for_a_volume_say_what_git_tracks(project: Path) -> None:
    assert set(origins(project).values()) == {""}
    track(project, "conf/a")
    assert origins(project) == {
        "": "tracked",
        "a": "tracked",
        "sub": "untracked",
        "sub/b": "untracked",
    }
    assert set(origins(project, "other").values()) == {"untracked"}
    assert pack(read(project).entries).startswith(b"stackyard files 1")
    assert list(origins(project, limits=replace(WRITABLE, only_tracked=True))) == ["", "a"]


def test_without_git_nothing_is_tracked_or_untracked(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    track(project, "conf/a")
    monkeypatch.setenv("PATH", str(project))
    assert set(origins(project).values()) == {""}
    assert not origins(project, limits=replace(WRITABLE, only_tracked=True))


def test_a_repository_that_has_nothing_of_the_project_does_not_count(project: Path) -> None:
    track(project.parent, "secret")
    assert set(origins(project).values()) == {""}


def test_a_submodule_is_tracked_and_a_mounted_clone_speaks_for_itself(project: Path) -> None:
    track(project, "compose.yml")
    git(project, "update-index", "--add", "--cacheinfo", f"160000,{'1' * 40},conf/sub")
    assert origins(project)["sub/b"] == "tracked"
    track(project / "other", "c")
    assert origins(project, "other") == {"": "tracked", "c": "tracked"}


@needs_root
def test_root_reads_a_users_checkout_and_runs_nothing_of_it(project: Path) -> None:
    track(project, ".")
    git(project, "config", "core.fsmonitor", f"touch {project}/ran #")
    for path in (project, *project.rglob("*")):
        os.chown(path, 1000, 1000)
    assert set(origins(project).values()) == {"tracked"}
    assert not (project / "ran").exists()
    assert not unusual(project, WRITABLE)


def test_pythons_caches_do_not_go_into_volumes(project: Path) -> None:
    (project / "conf/__pycache__").mkdir()
    assert "__pycache__" not in origins(project)
    assert "__pycache__" in origins(project, limits=READ_ONLY)


@needs_root
def test_chosen_owners_and_modes_travel_where_access_depends_on_them(project: Path) -> None:
    (project / "conf/open").mkdir()
    (project / "conf/open").chmod(0o777)
    os.chown(project / "conf/sub", 1000, 0)
    os.chown(project / "conf/a", 70, 0)
    (project / "conf/a").chmod(0o400)
    (project / "conf/sub/b").chmod(0o640)
    hidden = {"a": (0o400, (70, 0), False), "sub/b": (0o640, (0, 0), True)}
    assert unusual(project, READ_ONLY) == hidden
    written = {"open": (0o777, None, False), "sub": (0o755, (1000, 0), False)}
    assert unusual(project, WRITABLE) == hidden | written


@pytest.mark.parametrize("umask", [0o000, 0o002, 0o027, 0o077])
def test_clones_under_any_umask_give_the_same_bytes(project: Path, umask: int) -> None:
    track(project, ".")
    usual = pack(read(project, ".", WRITABLE).entries)
    for path in (project, *project.rglob("*")):
        path.chmod((0o777 if path.is_dir() else 0o666) & ~umask)
    assert pack(read(project, ".", WRITABLE).entries) == usual


@pytest.mark.parametrize("has_git", [True, False])
def test_variables_stay_private_under_a_strict_umask(project: Path, *, has_git: bool) -> None:
    if has_git:
        track(project, ".")
    (project / "conf/.env").touch()
    for path in project.rglob("*"):
        path.chmod(path.stat().st_mode & ~0o077)
    assert list(unusual(project, READ_ONLY)) == [".env"]


def test_files_of_a_large_path_are_only_described(project: Path) -> None:
    entry = read(project, "conf/a", LARGE).entries[0]
    assert (entry.content, entry.stored) == (b"", Stored(hashlib.sha256(b"conf/a").digest(), 6))


def test_only_untracked_files_can_be_data(project: Path) -> None:
    assert has_untracked(project)
    track(project, "conf/a")
    (project / "conf/__pycache__").mkdir()
    (project / "conf/__pycache__/a.pyc").touch()
    (project / "conf/.gitkeep").touch()
    assert not has_untracked(project, "conf/sub")
    os.utime(project / "conf/sub/b", ns=(5, 5))
    assert has_untracked(project, since_ns=4)
    assert not has_untracked(project, since_ns=5)
    shutil.rmtree(project / "conf")
    assert not has_untracked(project)
