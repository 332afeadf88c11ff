"""A forked `stack` behaves as the installed program does."""

import contextlib
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tools.lab.host import ROOT, environment
from tools.lab.warm_commands import WarmCommands

STACK = str(ROOT / ".venv/bin/stack")
EXAMPLE = "compose_examples/guestbook/docker-compose.yml"


@pytest.fixture(scope="module")
def commands() -> Iterator[WarmCommands]:
    with contextlib.closing(WarmCommands()) as commands:
        yield commands


@pytest.mark.parametrize("line", ["--help", f"config -c {EXAMPLE}", "config -c none.yml", "nöne"])
def test_output_and_exit_code_are_those_of_the_program(commands: WarmCommands, line: str) -> None:
    command = [STACK, *line.split()]
    forked = commands.run(command, 60)
    real = subprocess.run(
        command, input="", capture_output=True, text=True, cwd=ROOT, env=environment(), check=False
    )
    assert vars(forked) == vars(real)


def test_a_command_with_other_variables_is_not_forked(commands: WarmCommands) -> None:
    assert commands.can_run([STACK], environment())
    assert not commands.can_run([STACK], {**environment(), "TZ": "Pacific/Chatham"})


def test_a_command_that_takes_too_long_is_given_up(commands: WarmCommands, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(str(tmp_path / "s"))
        silent.listen()
        with pytest.raises(subprocess.TimeoutExpired):
            commands.run([STACK, "-H", f"unix://{tmp_path}/s", "ls"], 0.5)
