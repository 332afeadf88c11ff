"""Which changes of a project count as changes of a build's inputs."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from stack.compose.builds import Build
from stack.deploy.building import build_inputs
from stack.deploy.building.build_inputs import inputs_digest
from stack.project_files import digest_cache

FILES = ("db/init.sql", "db/notes.log", "web/app.py", ".git/index")


def build_of(directory: Path, instructions: str) -> Build:
    for name in FILES:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(name)
    (directory / ".dockerignore").write_text("# logs\n**/*.log\n")
    (directory / "Dockerfile").write_text(f"FROM base\n{instructions}\n")
    return Build(service="db", image="db", context=str(directory), dockerfile="Dockerfile")


@pytest.mark.parametrize(
    ("instructions", "counted"),
    [
        ("RUN apt-get install postgresql", ""),
        ("COPY --chown=999 ./db/init.sql /", "db/init.sql"),
        ('ADD ["/db/", "/"]', "db/init.sql"),
        ("COPY */*.py /", "web/app.py"),
        ("COPY . /", "db/init.sql web/app.py"),
        ("COPY $PART /", "db/init.sql web/app.py"),
        ("RUN --mount=type=cache,target=/c --mount=source=web,target=/w make", "web/app.py"),
        ("COPY web /\nFROM base\nCOPY --from=0 db /", "web/app.py"),
        ("COPY web /\nFROM base\nCOPY db /", "db/init.sql"),
    ],
)
def test_only_the_files_that_a_build_takes_count(
    tmp_path: Path, instructions: str, counted: str
) -> None:
    build = build_of(tmp_path, instructions)
    changing = []
    for name in FILES:
        before = inputs_digest(build, {})
        (tmp_path / name).write_text("edited")
        if inputs_digest(build, {}) != before:
            changing.append(name)
    assert changing == counted.split()


def test_arguments_and_bases_count_but_not_the_place_or_date_of_a_checkout(tmp_path: Path) -> None:
    build = build_of(tmp_path / "one", "COPY . /")
    other = build_of(tmp_path / "other", "COPY . /")
    os.utime(tmp_path / "other/db/init.sql", (1, 1))
    assert inputs_digest(build, {}) == inputs_digest(other, {}) != ""
    assert inputs_digest(replace(build, args={"VERSION": "2"}), {}) != inputs_digest(build, {})
    on_top = replace(build, parents=("base",))
    before = inputs_digest(on_top, {"base:latest": other})
    (tmp_path / "other/web/app.py").write_text("edited")
    assert inputs_digest(on_top, {"base:latest": other}) not in {"", before}


def test_the_inputs_of_a_remote_context_are_unknown() -> None:
    remote = Build(
        service="db", image="db", context="https://git.test/db.git", dockerfile_inline="FROM a"
    )
    assert inputs_digest(remote, {}) == ""


def test_only_changed_files_are_read_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(digest_cache, "_SETTLED_NS", 0)
    monkeypatch.setattr(digest_cache, "_COARSE_SETTLED_NS", 0)
    build = build_of(tmp_path / "project", "COPY . /")
    before = inputs_digest(build, {})
    read: list[str] = []
    hashed = build_inputs._hashed
    monkeypatch.setattr(build_inputs, "_hashed", lambda path: read.append(path) or hashed(path))
    assert inputs_digest(build, {}) == before
    (tmp_path / "project/web/app.py").write_text("edited")
    assert inputs_digest(build, {}) != before
    assert read == [str(tmp_path / "project/web/app.py")]
