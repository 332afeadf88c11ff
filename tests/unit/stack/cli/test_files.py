"""Files named by arguments that a command cannot use."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from stack.compose.source import open_file
from tests.unit.stack.cli.command_line import Cli

ROOT = Path(__file__).resolve().parents[4]
TOO_LARGE = 1 << 40  # more than any memory: reading it whole fails


@pytest.fixture(autouse=True)
def files(cli: Cli) -> None:
    assert cli.engine
    for name, content in (("binary", b"hush\xff\xfe"), ("large", b""), ("good", b"x")):
        Path(name).write_bytes(content)
    os.truncate("large", TOO_LARGE)


@pytest.mark.parametrize(
    "command",
    [
        ("--token-file", "FILE", "ls"),
        ("service", "create", "--env-file", "FILE", "i"),
        ("cluster", "ca", "--rotate", "--ca-key", "FILE", "--ca-cert", "good"),
        ("cluster", "backup", "copy", "--passphrase-file", "FILE"),
        ("deploy", "--env-file", "FILE"),
    ],
)
def test_a_binary_or_too_large_file_is_rejected(cli: Cli, command: tuple[str, ...]) -> None:
    for name, problem in (("binary", "not valid UTF-8"), ("large", "too large")):
        cli(*(name if word == "FILE" else word for word in command), code=2)
        assert re.match(rf"error: {name}:(1:)? {problem}", cli.err)  # compose files name the line
        assert "hush" not in cli.err


@pytest.mark.parametrize(
    "command", [("secret", "create", "a"), ("configs", "create", "a"), ("config", "-c")]
)
def test_a_file_that_is_too_large_is_not_read_completely(
    cli: Cli, command: tuple[str, ...]
) -> None:
    cli(*command, "large", code=2)
    assert cli.err.startswith("error: large: too large")


@pytest.mark.parametrize(
    "command",
    [
        ("config", "-c"),
        ("config", "--env-file"),
        ("secret", "create", "a"),
        ("--token-file", "FILE", "ls"),
        ("deploy", "--plan"),
    ],
)
def test_named_pipes_and_devices_are_rejected(cli: Cli, command: tuple[str, ...]) -> None:
    os.mkfifo("pipe")
    for name in ("pipe", "/dev/zero"):
        words = tuple(name if word == "FILE" else word for word in command)
        cli(*words, *(() if "FILE" in command else (name,)), code=2)
        assert cli.err.startswith(f"error: {name}: a named pipe or device"), cli.err


@pytest.mark.parametrize(
    "part",
    [
        "services: {web: {image: i, env_file: pipe}}",
        "services: {web: {image: i, label_file: pipe}}",
        "services: {web: {image: i, configs: [c]}}\nconfigs: {c: {file: pipe}}",
        "services: {web: {image: i, secrets: [c]}}\nsecrets: {c: {file: pipe}}",
        "services: {web: {extends: {file: pipe, service: web}}}",
        "include: [pipe]",
    ],
)
def test_a_named_pipe_in_a_compose_file_is_rejected(cli: Cli, part: str) -> None:
    os.mkfifo("pipe")
    Path("docker-compose.yml").write_text(part)
    cli("deploy", "shop", code=2)
    assert "pipe: a named pipe or device: name a file" in cli.err


def test_a_pipe_of_the_shell_can_be_read_on_macos(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os.path, "realpath", lambda path: path)  # as on a Mac
    end, start = os.pipe()
    os.write(start, b"text")
    os.close(start)
    with open_file(f"/dev/fd/{end}") as file:
        assert file.read() == b"text"
    os.close(end)


def test_pipes_of_the_shell_and_dev_null_can_be_read(cli: Cli) -> None:
    program = [sys.executable, "-m", "stack", "config", "--env-file", "/dev/null", "-c"]
    words = f"{shlex.join(program)} <(echo 'services: {{web: {{image: one}}}}')"
    words += f" && echo 'services: {{web: {{image: two}}}}' | {shlex.join(program)} /dev/stdin"
    words += f" && echo 'services: {{web: {{image: three}}}}' | {shlex.join(program)} -"
    done = subprocess.run(
        ["bash", "-c", words], capture_output=True, text=True, check=False, cwd=Path.cwd(),
        env={**os.environ, "PYTHONPATH": str(ROOT)},
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (0, "")
    assert re.findall("image: (.*)", done.stdout) == ["one", "two", "three"]
