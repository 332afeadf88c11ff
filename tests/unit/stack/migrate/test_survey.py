"""The scripts with which `stack migrate` looks at a server's files, run by this machine's shell."""

import os
import subprocess
from pathlib import Path

import pytest

from stack.compose.loader import load
from stack.deploy.inputs.record import own_inputs
from stack.errors import ComposeError
from stack.features.migrate import server_files
from stack.features.migrate.server_disk import ServerDisk
from tests.support.named_pipes import written_once
from tests.unit.stack.migrate.servers import HOST, files_of, shell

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
    paths = [str(project / name) for name in names]
    disk = ServerDisk(HOST, str(project), str(project / "compose.yaml"), paths)
    return [(one.kind, one.in_git) for one in map(disk.facts_of, paths)]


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


def test_a_migrated_stack_remembers_the_files_and_variables_that_compose_had(project: Path) -> None:
    (project / "compose.yml").write_text("services: {web: {image: i, environment: [URL]}}")
    (project / "prod.env").write_text("KEY=1\nURL=db://${KEY}@db")
    labels = {"config_files": "compose.yml", "environment_file": str(project / "prod.env")}
    reading = load(files_of(project, labels), "shop").reading
    assert reading is not None
    inputs = own_inputs(reading)
    assert (inputs.files, inputs.env_files) == (("compose.yml",), ("prod.env",))
    assert inputs.variables == ("KEY", "URL")


@pytest.mark.parametrize("name", ["shop, old", "shop,", "a,,b/c,d", "[a]*\\n 'b'\n"])
@pytest.mark.parametrize("is_relative", [False, True])
def test_files_are_found_and_missed_by_their_whole_names(
    tmp_path: Path, name: str, *, is_relative: bool
) -> None:
    (tmp_path / "shop").touch()
    directory = tmp_path / name
    directory.mkdir(parents=True)
    files = [directory / "a.yml", directory / "b,c.yml"]
    for file in files:
        file.touch()
    label = ",".join(file.name if is_relative else str(file) for file in files)
    found = files_of(directory, {"config_files": label, "environment_file": label})
    assert [one.name for one in found.files] == [*found.chosen_env_files] == [*map(str, files)]
    files[0].unlink()
    with pytest.raises(ComposeError) as raised:
        files_of(directory, {"config_files": label})
    assert str(raised.value).startswith(f"{files[0]}: the containers were made from")


def test_a_named_pipe_on_the_server_is_read_once(project: Path) -> None:
    with written_once(project / ".env", b"# gr\xfcn\nPW=real 0\n"):
        source = files_of(project, {"config_files": "state.json"})
        assert source.environment["PW"] == "real 0"
        assert source.read_file(f"{project}/.env") == b"# gr\xfcn\nPW=real 0\n"


@pytest.mark.parametrize("script", ["mkdir .env", "ln -s /dev/null .env", "touch .env", "true"])
def test_a_project_on_the_server_needs_no_variables(project: Path, script: str) -> None:
    shell(project, script)
    source = files_of(project, {"config_files": "state.json"})
    assert source.environment.keys() == {"PWD", "HOME"}


@pytest.mark.parametrize(
    ("script", "problem"),
    [
        ("ln -s gone .env", "is a link whose target does not exist"),
        ("ln -s /dev/zero .env", "a socket or device"),
        ("ln -s /proc/self/mem .env", "has ended with code 1"),  # no byte of it can be read
        ("mkfifo .env", "no program has written to this named pipe"),
    ],
)
def test_a_file_that_the_server_cannot_read_is_named(
    project: Path, monkeypatch: pytest.MonkeyPatch, script: str, problem: str
) -> None:
    monkeypatch.setattr(server_files, "PIPE_TIMEOUT_S", 0.01)
    shell(project, script)
    with pytest.raises(ComposeError, match=f"/.env: cannot read the file: .*{problem}"):
        files_of(project, {"config_files": "state.json"})


def test_an_empty_pipe_on_the_server_is_refused(project: Path) -> None:
    with written_once(project / ".env", b""), pytest.raises(ComposeError, match="pipe is empty"):
        files_of(project, {"config_files": "state.json"})
