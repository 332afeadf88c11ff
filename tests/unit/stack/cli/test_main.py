"""Errors of `stack` about its own environment: full disks, closed streams, encodings."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from stack.cli.main import run

PROJECT = "services: {a: {image: i, labels: {l: ü}}}"


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / "compose.yaml").write_text(PROJECT)
    return tmp_path


def run_in_shell(directory: Path, line: str) -> tuple[int, str]:
    """Exit code and standard error of a command `stack`, with what a shell makes of the line."""
    line = line.replace("stack", f"'{sys.executable}' -m stack", 1)
    env = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    done = subprocess.run(
        ["sh", "-c", line], cwd=directory, env=env, capture_output=True, check=False
    )
    return done.returncode, done.stderr.decode()


@pytest.mark.parametrize("command", ["config", "--help"])
def test_a_full_disk_is_an_error_of_one_line(directory: Path, command: str) -> None:
    said = "error: standard output: No space left on device\n"
    assert run_in_shell(directory, f"stack {command} > /dev/full") == (1, said)


def test_closed_streams_cause_no_traceback(directory: Path) -> None:
    assert run_in_shell(directory, "stack config <&- >&-") == (0, "")
    assert run_in_shell(directory, "stack config -c - <&-") == (
        2,
        "error: <stdin>: the file is empty\n",
    )
    assert run_in_shell(directory, "stack config -c none 2>&-") == (2, "")


def test_a_character_that_cannot_be_encoded_is_named_without_its_text(directory: Path) -> None:
    code, said = run_in_shell(directory, "PYTHONIOENCODING=ascii stack config")
    assert (code, len(said.splitlines())) == (1, 1)
    assert said.startswith("error: character '\\xfc' cannot be encoded as ascii: use UTF-8")


def test_an_argument_that_is_not_text_is_rejected(directory: Path) -> None:
    line = "stack -H unix:///none status \"$(printf 'a\\377')\""
    code, said = run_in_shell(directory, line)
    assert (code, len(said.splitlines())) == (1, 1)
    assert "'\\udcff' cannot be encoded as utf-8: use UTF-8 in arguments" in said


def test_a_removed_working_directory_is_reported(directory: Path) -> None:
    (directory / "gone").mkdir()
    code, said = run_in_shell(directory / "gone", "rmdir ../gone; stack config")
    assert (code, said) == (
        2, "error: the current directory no longer exists\n"
    )  # fmt: skip


def test_the_message_of_an_interruption_has_its_own_line(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(**_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("stack.cli.stacks.ls.ls.callback", interrupted)
    assert run(["ls"]) == 130
    assert capsys.readouterr().err == "\ninterrupted\n"
