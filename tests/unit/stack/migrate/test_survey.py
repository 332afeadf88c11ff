"""The script with which `stack migrate` looks at a server's paths, run by this machine's shell."""

import os
import subprocess
from pathlib import Path

import pytest

from stack.features.migrate.survey import read_paths
from stack.hosts.destination import THIS_HOST
from stack.hosts.host import Host

FILES = {
    "nginx.conf": b"text",
    "state.json": b"[]",
    "app.db": b"\0",
    "src/a b": b"code",
    "data/seed": b"1",
    "uploads/.gitkeep": b"",
}


@pytest.fixture
def project(tmp_path: Path) -> Path:
    directory = tmp_path / "my $(shop)"
    for name, content in FILES.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)
    return directory


def read(project: Path, *names: str) -> list[tuple[str, str]]:
    host = Host(THIS_HOST, project, lambda *_: None)
    found = read_paths(host, [str(project / name) for name in names])
    return [(one.kind, one.in_git) for one in found.values()]


def test_the_kinds_of_paths_are_told_apart(project: Path) -> None:
    os.mkfifo(project / "pipe")
    found = read(project, "nginx.conf", "app.db", "src", "uploads", "missing/too", "pipe")
    assert [kind for kind, _ in found] == [
        "text",
        "binary",
        "directory",
        "empty",
        "empty",
        "special",
    ]


def test_a_path_that_differs_from_git_is_noticed(project: Path) -> None:
    subprocess.run("git init -q && git add .", shell=True, cwd=project, check=True)
    (project / "state.json").write_text("[1]")
    (project / "data/written").write_text("2")
    found = read(project, "nginx.conf", "src", "state.json", "data")
    assert [in_git for _, in_git in found] == ["same", "same", "other", "other"]
