"""Files named by arguments that a command cannot use."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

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
        ("backup", "cluster", "create", "copy", "--passphrase-file", "FILE"),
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
def test_devices_are_rejected(cli: Cli, command: tuple[str, ...]) -> None:
    words = tuple("/dev/zero" if word == "FILE" else word for word in command)
    cli(*words, *(() if "FILE" in command else ("/dev/zero",)), code=2)
    assert cli.err.startswith("error: /dev/zero: cannot read the file: it is a socket or device")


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
