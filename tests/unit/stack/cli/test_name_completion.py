"""Completion in a real bash: names of objects from the API."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.docker_contexts import write_context
from tests.support.named_pipes import written_once
from tests.unit.stack.cli.command_line import Cli

SCRIPT = """
eval "$(stack completion bash)"
COMP_WORDS=("$@")
COMP_CWORD=$(($# - 1))
_stack_completion stack
printf '%s\\n' "${COMPREPLY[@]}"
"""


@pytest.fixture
def program(tmp_path: Path) -> Path:
    """A directory with the command `stack`."""
    directory = tmp_path / "bin"
    directory.mkdir()
    (directory / "stack").write_text(f'#!/bin/sh\nexec {sys.executable} -m stack "$@"\n')
    (directory / "stack").chmod(0o755)
    return directory


def completions(program: Path, host: str, *words: str) -> tuple[set[str], str]:
    """Return what bash offers for the last word, and the other output."""
    done = subprocess.run(
        ["bash", "--norc", "--noprofile", "-c", SCRIPT, "bash", "stack", *words],
        env={
            "PATH": f"{program}:{os.environ['PATH']}",
            "DOCKER_HOST": host,
            "DOCKER_CONFIG": str(program),
        },
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )
    return set(done.stdout.split()), done.stderr


@pytest.fixture
def shop(cli: Cli) -> Cli:
    cli("deploy", "--detach", "--resolve-image", "never", "shop")
    Path("text").write_text("x")
    cli("secret", "create", "key", "text")
    cli("configs", "create", "conf", "text")
    [node] = cli.engine.nodes
    hostile = {**node["Description"], "Hostname": "a;reboot"}
    cli.engine.nodes.append({**node, "ID": "n2", "Description": hostile})
    return cli


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("status ", {"shop"}),
        ("ps ", {"db", "web", "shop", "shop_db", "shop_web"}),
        ("rm shop ", set()),
        ("service inspect shop_w", {"shop_web"}),
        ("service inspect shop_web s", {"shop_db"}),
        ("service scale ", {"db=", "web=", "shop_db=", "shop_web="}),
        ("up ", {"db", "web"}),
        ("port-forward d", {"db"}),
        ("logs ", {"db", "web", "shop", "shop_db", "shop_web"}),
        ("logs shop_web.", {"shop_web.1", "shop_web.2"}),
        ("node update ", {"alpha"}),
        ("network rm shop_f", {"shop_front"}),
        ("secret rm ", {"key"}),
        ("secret create ", set()),
        ("configs inspect ", {"conf"}),
        ("--context ", {"default", "here"}),
        ("--context here status ", {"shop"}),
        ("--context default ps ", set()),
        ("dep", {"deploy"}),
    ],
)
def test_bash_completes_names(shop: Cli, program: Path, line: str, offered: set[str]) -> None:
    write_context(program, "here", {"Host": shop.host})
    host = f"unix://{program}/none.sock" if "--context" in line else shop.host
    found = None
    for _ in range(20):  # a busy machine may be too slow for a completion
        found = completions(program, host, *line.split(" "))
        if found == (offered, ""):
            break
    assert found == (offered, "")


@pytest.mark.slow
def test_completion_leaves_a_named_pipe_alone(shop: Cli, program: Path) -> None:
    with written_once(".env", b"COMPOSE_PROJECT_NAME=real\n"):
        offered = (completions(program, shop.host, "up", "") for _ in range(20))  # as above
        assert ({"db", "web"}, "") in offered
        assert "name: real" in shop("config")


def test_without_a_server_nothing_is_offered_or_printed(program: Path, tmp_path: Path) -> None:
    for host in (f"unix://{tmp_path}/none.sock", "invalid://"):
        assert completions(program, host, "ps", "") == (set(), "")
