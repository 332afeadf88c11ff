"""What is read of a mounted path, on a real disk."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from stack.engine_api.project_files import pack, unpack
from stack.project_files.content import READ_ONLY, Content, Limits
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
    assert len(read(project, limits=Limits(16, 4, file_bytes=10)).entries) == 4
