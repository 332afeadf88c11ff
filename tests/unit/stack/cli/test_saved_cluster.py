"""No command replaces the saved cluster unasked."""

import os
from pathlib import Path

import click
import pytest

from stack.cli import saved_cluster
from stack.cli.main import run
from stack.engine import endpoint
from stack.engine.own_cluster import remember_cluster
from tests.support.docker_contexts import use_context, write_context
from tests.unit.stack.cli.command_line import Cli

SAVED = "ssh://root@h1"
ADD = ("node", "add", "--package", "/missing")  # which ends the command before any login
GOES_ON = "--package /missing"


@pytest.fixture(autouse=True)
def _laptop(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Save a cluster, and add the context "server", which leads to a plain Docker Engine."""
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "STACK_TOKEN"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setattr(endpoint, "_has_stackd", lambda: False)  # whatever this machine has
    (tmp_path / "stackd.sock").symlink_to(cli.host.removeprefix("unix://"))
    write_context(tmp_path, "server", {"Host": f"unix://{tmp_path}/stackd.sock"})
    remember_cluster(SAVED, os.environ)


def test_a_context_that_hides_it_founds_no_cluster_and_errors_name_it(
    cli: Cli, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    use_context(tmp_path, "server")
    assert run([*ADD, "--yes", "root@h4"]) == 2
    assert f"hides the saved cluster, {SAVED}" in capsys.readouterr().err
    cli.engine.refusal = "This node is not a swarm manager."
    assert run(["cluster", "inspect"]) == 1
    assert f"returns to the saved cluster, {SAVED}" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("words", "said"),
    [("root@h4", f"would replace {SAVED}"), ("--yes root@h4", GOES_ON), ("root@h1", GOES_ON)],
)
def test_a_script_needs_yes_for_a_second_cluster(
    capsys: pytest.CaptureFixture[str], words: str, said: str
) -> None:
    assert run(["--context", "default", *ADD, *words.split()]) == 2
    assert said in capsys.readouterr().err


@pytest.mark.parametrize(("agrees", "said"), [(False, "nothing was changed"), (True, GOES_ON)])
def test_a_person_is_asked(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], agrees: bool, said: str
) -> None:
    monkeypatch.setattr(saved_cluster, "can_ask", lambda: True)
    monkeypatch.setattr(click, "confirm", lambda *_, **__: agrees)
    run(["--context", "default", *ADD, "root@h4"])
    assert said in capsys.readouterr().err
