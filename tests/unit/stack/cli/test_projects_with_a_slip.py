"""Whole projects, each with one slip: three commands name its line, and no other.

The projects are in ``projects_with_a_slip.txt``.  ``deploy --dry-run`` asks a manager whose cluster
is in memory.
"""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from stack.cli.main import run
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.stack.engine_server import EngineServer, serving

FileAndLine = tuple[str, int]  # a file below the project's directory, and a line

PLACE = re.compile(r"(?:error: |warning: )?(\S+?):(\d+):")
HARMLESS = re.compile(r"^warning: .*with --build$")
WARNED = ("powershell",)  # only some engines refuse its slip


@dataclass
class Project:
    name: str
    options: list[str]
    files: dict[str, list[str]] = field(default_factory=dict)  # lines by "FILE ENCODING"

    @property
    def slip(self) -> FileAndLine:
        (place,) = (
            (head.split()[0], number)
            for head, lines in self.files.items()
            for number, line in enumerate(lines, 1)
            if "#=>" in line
        )
        return place

    def write(self, directory: Path, *, is_fixed: bool) -> None:
        """Write the files; all lines but the slip have the same number either way."""
        for head, lines in self.files.items():
            name, _, encoding = head.partition(" ")
            text = "".join(f"{_chosen(line, is_fixed=is_fixed)}\n" for line in lines)
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text, encoding or "utf-8", newline=encoding and "\r\n")


def _chosen(line: str, *, is_fixed: bool) -> str:
    slip, mark, right = line.partition("  #=>")
    return slip.removesuffix(slip.lstrip()) + right.strip() if mark and is_fixed else slip


def _projects() -> list[Project]:
    text = Path(__file__).with_name("projects_with_a_slip.txt").read_text("utf-8")
    projects = []
    for part in text.split("\n== ")[1:]:
        head, *files = part.split("\n-- ")
        name, *options = head.split()
        lines = [file.splitlines() for file in files]
        projects.append(Project(name, options, {one[0]: one[1:] for one in lines}))
    return projects


PROJECTS = _projects()


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[str]:
    with serving(EngineServer(), tmp_path):
        async with cluster_client(HeaderClient, MemoryNode(), ManualClock(), tmp_path):
            yield f"unix://{tmp_path}/stackd.sock"


@pytest.mark.parametrize("project", PROJECTS, ids=lambda project: project.name)
async def test_the_slip_is_named_at_its_line_and_the_fixed_project_passes(
    project: Project,
    host: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    directory = tmp_path / project.name
    directory.mkdir()
    monkeypatch.chdir(directory)
    monkeypatch.setenv("STACK_BUILD_HOST", host)  # no build may reach the engine of this machine

    def place(file: str, line: str | int) -> FileAndLine:
        return str((directory / file).relative_to(directory)), int(line)

    async def stack(*arguments: str, code: int) -> tuple[str, str]:
        found = await asyncio.to_thread(run, ["-H", host, *arguments, *project.options])
        out, err = capsys.readouterr()
        assert found == code, f"{arguments}: {err}{out}"
        return out, err

    async def checked(code: int) -> set[FileAndLine]:
        """The places of errors and warnings; notes say how a cluster differs, of any project."""
        out, _ = await stack("check", "--format", "json", "--strict", code=code)
        findings = json.loads(out)["findings"]
        return {place(one["file"], one["line"]) for one in findings if one["severity"] != "note"}

    async def named(*arguments: str, code: int) -> set[FileAndLine]:
        """The places that messages begin with, except the warnings about valid lines."""
        _, err = await stack(*arguments, code=code)
        lines = [line for line in err.splitlines() if not HARMLESS.search(line)]
        return {place(*found.groups()) for line in lines if (found := PLACE.match(line))}

    builds = ("--build",) if "Dockerfile" in project.files else ()
    config = ("config", "--strict", "--quiet", *builds)
    dry_run = ("deploy", "--dry-run", "--resolve-image", "never")

    project.write(directory, is_fixed=False)
    assert await checked(code=1) == {project.slip}
    assert await named(*config, code=2) == {project.slip}
    assert await named(*dry_run, *builds, code=10 if project.name in WARNED else 2) == {
        project.slip
    }

    project.write(directory, is_fixed=True)
    assert await checked(code=0) == set()
    assert await named(*config, code=0) == set()
    assert await named(*dry_run, code=10) == set()  # a dry run with --build needs a builder
