"""The plan, which sees a project through a shell, says what a deployment on its files does."""

import json
import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from stack.features.migrate import server_file_system
from stack.features.migrate.facts import Facts
from stack.features.migrate.path_decision import with_decision
from stack.features.migrate.plan import make_plan
from stack.features.migrate.server_disk import ServerDisk
from stack.project_files.content import LARGE, READ_ONLY, WRITABLE, Content, Limits
from stack.project_files.disk import ProjectDisk
from stack.project_files.mounting import mounted
from stack.project_files.uses import uses_in
from tests.unit.stack.migrate.servers import HOST, deployed, shell, surveyed
from tools.workloads import compose_projects

PROJECTS = {name: one for name, one in compose_projects.projects().items() if "checks" in one.parts}
GIT = "git init -q; git add -A"
ODD = "a, [b]* \\c 'd' %p\né"


def agreed(file: Path) -> Facts:
    """Return the survey's facts, after a comparison with the deployment."""
    facts = surveyed(file)
    layout = deployed(facts, file)
    compose = mounted(layout)
    assert facts.refusals == tuple(str(one) for one in layout.notes if one.level == "error")
    storage = make_plan(facts).storage
    planned = {(at.service, at.target): one for one in storage for at in one.places}
    volumes = {held.volume.key: held for _, held in layout.volumes()}
    for service in () if facts.refusals else compose.services:
        for sent in service.container.project_files:
            assert planned[service.name, sent.target].kind == "sent"
        for mount in service.mounts:
            found = planned.get((service.name, mount.target))
            held = volumes.get(mount.source)
            if mount.type == "bind":
                assert found.kind == "host"
            elif held is not None:
                assert found.volume == ("" if held.is_copy else held.name)
                assert (found.kind == "directory") == bool(held.taken and not held.is_file)
    disk = ProjectDisk(facts.directory, str(file))
    assert with_decision(facts, disk, HOST.name).decided == facts.decided
    return facts


def project(top: Path, script: str, *mounts: str) -> Path:
    """Write a project with a service for each mount, and return its compose file."""
    file = top / "shop, [old]/compose.yaml"
    file.parent.mkdir()
    services = {f"s{at}": {"image": "web", "volumes": [one]} for at, one in enumerate(mounts)}
    file.write_text(json.dumps({"services": services}))
    shell(file.parent, script)
    return file


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="the projects' files have several owners")
@pytest.mark.parametrize("name", PROJECTS)
@pytest.mark.variant(of="test_a_path_is_planned_as_it_is_deployed")
def test_plan_and_deployment_agree_on_a_sample_project_before_and_after_it_has_written(
    tmp_path: Path, name: str
) -> None:
    file = PROJECTS[name].write(tmp_path / name) / PROJECTS[name].file.name
    uses = uses_in(agreed(file).compose)
    written = (Path(use.local) for use in uses if use.is_written)
    for path in (one for one in written if one.resolve().is_relative_to(tmp_path)):
        if path.is_file():
            path.write_bytes(path.read_bytes() + b"\n")
        elif path.is_dir() or not path.exists():
            path.mkdir(parents=True, exist_ok=True)
            (path / "rows").write_bytes(b"\0")
    agreed(file)


@pytest.mark.parametrize(
    ("script", "mount", "kind"),
    [
        ("mkdir a; touch a/.gitkeep", "./a:/a", "empty"),
        ("mkdir -p a/__pycache__; touch a/__pycache__/b", "./a:/a", "empty"),
        (f"mkdir a; touch a/b; ln -s b a/c; {GIT}", "./a:/a", "editable"),
        (f"mkdir a; touch a/b; {GIT}; echo 1 >a/b", "./a:/a", "directory"),
        (f"mkdir a; touch a/PG_VERSION; {GIT}", "./a:/a", "file"),
        ("mkdir ../disk; touch ../disk/rows; ln -s ../disk a", "./a:/a", "directory"),
        ("mkdir ../disk; ln -s ../disk a", "./a:/a:ro", "host"),
        ("mkdir a; touch a/$(printf '\\377')", "./a:/a:ro", "host"),
        ("mkdir a; truncate -s 9M a/film", "./a:/a:ro", "sent"),
        ("mkdir a; truncate -s 2G a/film", "./a:/a:ro", "directory"),
        ("mkdir a", "./a:/a:rshared", "host"),
        ("mkfifo a", "./a:/a:ro", "host"),
        ("echo text >a", "./a:/a", "editable"),
        ("yes | head -c 5M >a", "./a:/a", "file"),
        ("truncate -s 1 a", "./a:/a", "file"),
    ],
)
def test_a_path_is_planned_as_it_is_deployed(
    tmp_path: Path, script: str, mount: str, kind: str
) -> None:
    [storage] = make_plan(agreed(project(tmp_path, script, mount))).storage
    assert (storage.kind, storage.is_binding) == (kind, kind != "sent")


def test_a_service_stays_with_the_data_within_a_directory_that_it_reads(tmp_path: Path) -> None:
    file = project(tmp_path, "mkdir db; touch db/rows", ".:/app:ro", "./db:/db")
    [group] = make_plan(agreed(file)).groups
    assert group.services == ("s0", "s1")


@pytest.mark.parametrize(
    ("script", "mounts", "reason"),
    [
        ("mkdir ../disk; ln -s ../disk a", ["./a:/a"], "which is outside the project"),
        ("mkdir a b; ln -s ../b a/b", ["./a:/a", "./a/b:/b:ro"], "a container may have made"),
    ],
)
def test_what_the_deployment_refuses_is_refused_in_the_same_words(
    tmp_path: Path, script: str, mounts: list[str], reason: str
) -> None:
    [line] = agreed(project(tmp_path, script, *mounts)).refusals
    assert reason in line


def without_bytes(content: Content) -> Content:
    entries = (
        replace(one, content=len(one.content), stored=one.stored and one.stored.size_bytes)
        for one in content.entries
    )
    return replace(content, entries=tuple(entries))


@pytest.mark.parametrize(
    "limits", [READ_ONLY, WRITABLE, replace(LARGE, only_tracked=True, doubts_changes=True)]
)
def test_links_modes_and_odd_names_are_read_as_on_the_server_itself(
    tmp_path: Path, limits: Limits
) -> None:
    file = project(tmp_path, "mkdir -p shared/deep; echo 1 >shared/deep/file")
    top = file.parent / ODD
    (top / ODD).mkdir(parents=True)
    (top / ODD / ODD).write_text("text")
    links = "ln -s ../shared in; ln -s ../.. out; ln -s ../no gone; ln -s loop loop; ln -s .. up"
    shell(top, f"{links}; touch key run; chmod 600 key; chmod 755 run")
    shell(file.parent, GIT)
    shell(top, "echo 1 >run; touch new; mkfifo pipe")
    paths = [str(top / name) for name in ("", ODD, "in", "in/deep/file", "loop", "gone", "key/no")]
    there = ServerDisk(HOST, str(file.parent), str(file), paths)
    here = ProjectDisk(str(file.parent), str(file))
    for path in paths:
        assert there.kind(path) == here.kind(path)
        assert there.in_git(path) == here.in_git(path)
        found = there.read(path, (), limits)
        assert without_bytes(found) == without_bytes(here.read(path, (), limits))


def test_a_huge_directory_is_listed_in_part_and_hides_no_other_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server_file_system, "_MOST_LISTED", 10)
    script = f"mkdir -p a/b; touch a/kept a/b/file; {GIT}; cd a; seq 300 | xargs touch"
    file = project(tmp_path, script)
    top = f"{file.parent}/a"
    disk = ServerDisk(HOST, str(file.parent), str(file), [top, f"{top}/b"])
    assert disk.has_untracked(top, ())
    paths = {one.path for one in disk.read(top, (), READ_ONLY).entries}
    assert {"kept", "b/file"} <= paths
    assert len(paths) < 20
