"""What is read from disk and environment: compose files, .env, variables."""

import io
import os
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest

from stack.compose.loader import load
from stack.compose.source import Source, SourceFile, read_source
from stack.errors import ComposeError


def given(source: Source) -> dict[str, str]:
    """Its variables, without the directory of the shell, which is always there."""
    return {name: value for name, value in source.environment.items() if name != "PWD"}


def test_the_project_directory_is_that_of_the_first_file_and_the_shell_overrides_its_env_file(
    tmp_path: Path,
) -> None:
    (tmp_path / "compose.yaml").write_text("services: {}")
    (tmp_path / ".env").write_text("A=file\nB=file-$SHELL_VAR\n")
    source = read_source((str(tmp_path / "compose.yaml"),), {"A": "shell", "SHELL_VAR": "s"})
    assert source.directory == str(tmp_path)
    assert given(source) == {"A": "shell", "B": "file-s", "SHELL_VAR": "s"}
    assert source.files[0].content == b"services: {}"


def test_the_env_file_can_be_turned_off(tmp_path: Path) -> None:
    (tmp_path / "c.yml").write_text("")
    (tmp_path / ".env").write_text("A=file\n")
    shell = {"COMPOSE_DISABLE_ENV_FILE": "1"}
    assert given(read_source((str(tmp_path / "c.yml"),), shell)) == shell


def test_the_default_file_is_read_with_its_override(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ComposeError, match="no compose file found in"):
        read_source((), {})
    (tmp_path / "docker-compose.yml").write_text("a")
    (tmp_path / "docker-compose.override.yml").write_text("b")
    names = [file.name for file in read_source((), {}).files]
    assert names == ["docker-compose.yml", "docker-compose.override.yml"]


def test_a_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(
        ComposeError, match=r"nope\.yml: cannot read the compose file: No such file"
    ):
        read_source((str(tmp_path / "nope.yml"),), {})


def test_env_files_replace_the_default_one_and_later_ones_take_precedence(tmp_path: Path) -> None:
    (tmp_path / "c.yml").write_text("")
    (tmp_path / ".env").write_text("A=default\nZ=1\n")
    (tmp_path / "one.env").write_text("A=one\nB=one\n")
    (tmp_path / "two.env").write_text("B=$A-two\n")
    files = (str(tmp_path / "one.env"), str(tmp_path / "two.env"))
    found = read_source((str(tmp_path / "c.yml"),), {}, files)
    assert given(found) == {"A": "one", "B": "one-two"}
    listed = {"COMPOSE_ENV_FILES": ",".join(files)}
    assert read_source((str(tmp_path / "c.yml"),), listed).environment["B"] == "one-two"
    with pytest.raises(ComposeError, match=r"nope\.env: environment file not found"):
        read_source((str(tmp_path / "c.yml"),), {}, ("nope.env",))


@pytest.mark.parametrize("in_env_file", [True, False])
def test_compose_files_can_be_named_in_a_variable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_env_file: bool
) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("a.yml", "b.yml", "compose.yaml"):
        Path(name).write_text(name)
    settings = {"COMPOSE_FILE": "a.yml;b.yml", "COMPOSE_PATH_SEPARATOR": ";"}
    if in_env_file:
        lines = (f"{name}='{value}'\n" for name, value in settings.items())
        Path(".env").write_text("".join(lines))
    found = read_source((), {} if in_env_file else settings)
    assert [file.name for file in found.files] == ["a.yml", "b.yml"]


def test_the_default_file_is_searched_in_parent_directories(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "sub").mkdir()
    (tmp_path / "compose.yml").write_text("x")
    monkeypatch.chdir(tmp_path / "sub")
    found = read_source((), {})
    assert found.directory == str(tmp_path)
    assert found.files[0].name == str(tmp_path / "compose.yml")


def test_the_project_directory_can_be_chosen(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for directory in ("here", "there"):
        (tmp_path / directory).mkdir()
        (tmp_path / directory / "compose.yml").write_text(directory)
        (tmp_path / directory / ".env").write_text(f"A={directory}\n")
    monkeypatch.chdir(tmp_path)
    found = read_source(("here/compose.yml",), {}, directory="there")
    assert (found.directory, given(found)) == (f"{tmp_path}/there", {"A": "there"})
    assert [file.content for file in found.files] == [b"here"]
    found = read_source((), {}, directory="there")
    assert [file.content for file in found.files] == [b"there"]
    (tmp_path / "x.env").write_text("A=x\n")  # by the directory of the shell
    assert given(read_source((), {}, ("x.env",), directory="there")) == {"A": "x"}


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)


@pytest.fixture
def top(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A current directory with a .env, and a compose file with another one below it."""
    monkeypatch.chdir(tmp_path)
    write(
        {
            ".env": "COMPOSE_FILE=docker/compose.yaml\nA=top\nC=${B-unknown}\n",
            "docker/.env": "A=low\nB=low-$A\n",
            "docker/compose.yaml": "services: {web: {image: i}}",
            "docker/sub/.env": "A=sub\n",
            "other.env": "COMPOSE_FILE=docker/compose.yaml\nA=other\n",
        }
    )
    return tmp_path


@pytest.mark.parametrize(
    ("directory", "arguments", "values"),
    [  # as Compose 5.5 has them
        (".", {}, "top low-top unknown"),
        (".", {"shell": {"A": "shell"}}, "shell low-shell unknown"),
        (".", {"shell": {"COMPOSE_FILE": "docker/compose.yaml"}}, "top low-top unknown"),
        (".", {"names": ("docker/compose.yaml",)}, "low low-low -"),
        (".", {"env_files": ("other.env",)}, "other - -"),
        (".", {"directory": "."}, "top - unknown"),
        (".", {"directory": "docker"}, "low low-low -"),
        ("docker/sub", {}, "sub low-sub -"),
        ("docker/sub", {"shell": {"COMPOSE_DISABLE_ENV_FILE": "1"}}, "- - -"),
    ],
)
def test_the_env_file_of_the_current_directory_comes_before_that_of_the_project(
    top: Path,
    monkeypatch: pytest.MonkeyPatch,
    directory: str,
    arguments: dict[str, Any],
    values: str,
) -> None:
    monkeypatch.chdir(top / directory)
    found = read_source(**{"names": (), "shell": {}, **arguments})
    assert " ".join(found.environment.get(name, "-") for name in "ABC") == values


@pytest.mark.usefixtures("top")
def test_the_env_file_of_the_current_directory_names_the_stack_and_its_profiles() -> None:
    write({"docker/compose.yaml": "services: {web: {image: i, profiles: [full]}}"})
    with Path(".env").open("a") as file:
        file.write("COMPOSE_PROJECT_NAME=shop\nCOMPOSE_PROFILES=full\n")
    compose = load(read_source((), {})).compose
    assert (compose.name, [service.name for service in compose.services]) == ("shop", ["web"])


@pytest.mark.usefixtures("top")
def test_an_env_file_that_can_be_read_only_once_gives_files_and_variables() -> None:
    reading, writing = os.pipe()
    os.write(writing, b"COMPOSE_FILE=docker/compose.yaml\nA=piped\n")
    os.close(writing)
    found = read_source((), {}, (f"/dev/fd/{reading}",))
    os.close(reading)
    assert found.environment["A"] == "piped"


@pytest.mark.usefixtures("top")
def test_an_env_file_from_a_command_that_has_printed_nothing_is_refused() -> None:
    reading, writing = os.pipe()
    os.close(writing)
    with pytest.raises(ComposeError, match="is empty, so its command may have failed"):
        read_source(("docker/compose.yaml",), {}, (f"/dev/fd/{reading}",))
    os.close(reading)
    Path("empty.env").touch()
    assert read_source(("docker/compose.yaml",), {}, ("/dev/null", "empty.env")).files


def test_standard_input_does_not_choose_the_directory_if_a_file_follows(
    top: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"services: {}")))
    found = read_source(("-", "docker/compose.yaml"), {})
    assert (found.directory, found.environment["A"]) == (f"{top}/docker", "low")
    found = read_source(("-",), {})
    assert (found.directory, found.environment["A"]) == (str(top), "top")


@pytest.mark.parametrize(
    ("read", "other"),
    [
        ("compose.yaml", "docker-compose.yml"),
        ("compose.yaml", "compose.yml"),
        ("docker-compose.yml", "docker-compose.yaml"),
        ("compose.override.yml", "compose.override.yaml"),
        ("docker-compose.override.yml", "docker-compose.override.yaml"),
    ],
)
def test_a_default_file_that_is_not_read_gets_a_warning_unless_it_is_a_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, read: str, other: str
) -> None:
    monkeypatch.chdir(tmp_path)
    write({read: "", other: ""} | ({"compose.yaml": ""} if "override" in read else {}))
    found = read_source((), {})
    assert found.files[-1].name == read
    assert [str(notice) for notice in found.notices] == [
        f"{other}: not read, as {read} comes first: remove one of them, or choose with -c"
    ]
    assert not read_source((other,), {}).notices
    Path(other).unlink()
    Path(other).symlink_to(read)
    assert not read_source((), {}).notices


@pytest.mark.parametrize(
    "name",
    [
        "DOCKER-COMPOSE.YML", "docker-compose.yml.txt", "docker_compose.yml", "docker-compse.yml",
        "compose.prod.yaml", "docker-compose", "compose.yaml ",
    ],
)  # fmt: skip
def test_a_file_with_nearly_a_default_name_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.chdir(tmp_path)
    write({name: "", "README.md": "", "composer.json": "", "config.yaml": ""})
    with pytest.raises(ComposeError) as caught:
        read_source((), {})
    assert str(caught.value).endswith(
        f": only {name!r}; rename the file to compose.yaml, or use -c FILE"
    )


WITH_PROFILES = b"""
services:
  usual: {image: i, profiles: ["", full]}
  debug: {image: i, profiles: [debug]}
  more: {image: i, profiles: [full]}
"""


@pytest.mark.parametrize(
    ("variable", "options", "services"),
    [  # as Compose 5.5 has them
        (None, (), "usual"),
        ("", (), "usual"),
        (" debug ", (), "debug"),
        ("debug,", (), "usual debug"),
        ("debug, full", (), "usual debug more"),
        ("*", (), "usual debug more"),
        (None, ("debug",), "debug"),
        ("debug", ("full",), "usual more"),
        ("debug", ("",), "usual"),
    ],
)
def test_profiles_are_those_of_the_options_else_of_the_variable_else_the_empty_one(
    variable: str | None, options: tuple[str, ...], services: str
) -> None:
    environment = {} if variable is None else {"COMPOSE_PROFILES": variable}
    source = Source((SourceFile("a.yml", WITH_PROFILES),), "/shop", environment)
    assert " ".join(one.name for one in load(source, "", options).compose.services) == services


def test_profiles_that_leave_no_service_are_named() -> None:
    source = Source((SourceFile("a.yml", WITH_PROFILES),), "/shop", {})
    with pytest.raises(ComposeError, match=r"no services.*choose 'debug' or 'full' with --profile"):
        load(source, "", ("ful",))


def test_an_env_file_may_have_a_byte_order_mark(tmp_path: Path) -> None:
    (tmp_path / "c.yml").write_text("")
    (tmp_path / ".env").write_bytes("\ufeffA=ü\r\nB=2\r\n".encode())
    assert given(read_source((str(tmp_path / "c.yml"),), {})) == {"A": "ü", "B": "2"}
    (tmp_path / ".env").write_bytes(b"A=1\nB=\xfc\n")
    with pytest.raises(ComposeError, match=r"\.env:2: B: not valid UTF-8: save the file as UTF-8"):
        read_source((str(tmp_path / "c.yml"),), {})


def test_unset_variables_are_warnings_in_every_file(tmp_path: Path) -> None:
    text = """
        include: [{path: other/inc.yml, env_file: inc.env}]
        services:
          web: {image: i, env_file: web.env, label_file: web.labels}
    """
    (tmp_path / "c.yml").write_text(dedent(text))
    (tmp_path / "other").mkdir()
    (tmp_path / "other/inc.yml").write_text("services: {db: {image: i}}")
    names = ("inc.env", "one.env", "web.env", "web.labels")
    for name in names:
        (tmp_path / name).write_text("A=1\nPW=a$gone\n")
    source = read_source((str(tmp_path / "c.yml"),), {}, (str(tmp_path / "one.env"),))
    notices = load(source, "shop").notices
    assert all("PW: the value has a variable that is not set" in notice.text for notice in notices)
    assert sorted(str(notice.mark) for notice in notices) == [
        f"{tmp_path}/{name}:2" for name in names
    ]
