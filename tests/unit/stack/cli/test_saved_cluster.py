"""No command replaces the saved cluster unasked."""

import os
from pathlib import Path
from unittest.mock import MagicMock

import click
import pytest

from stack.cli import migrate, saved_cluster
from stack.cli.main import run
from stack.engine import endpoint
from stack.engine.own_cluster import remember_cluster
from stack.hosts.destination import parse_destination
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


def fake_server(monkeypatch: pytest.MonkeyPatch, *, is_manager: bool) -> None:
    """Reduce a migration to joining or leaving, on a server to which nothing connects."""

    def migration(server: MagicMock, cluster: MagicMock, _request: object) -> MagicMock:
        return MagicMock(
            migrate=lambda: cluster.add(server.destination, as_manager=False),
            leave=lambda: cluster.uninstall(server.destination),
        )

    fleet = MagicMock()
    fleet.__enter__().connect = lambda hosts: [MagicMock(destination=one) for one in hosts]
    monkeypatch.setattr(migrate, "open_fleet", lambda: fleet)
    monkeypatch.setattr(migrate, "connect_to_cluster", lambda _: None)
    monkeypatch.setattr(migrate, "membership", lambda _: {"ControlAvailable": is_manager})
    monkeypatch.setattr(migrate, "EngineClient", lambda _: MagicMock())
    monkeypatch.setattr(migrate, "Migration", migration)


@pytest.mark.parametrize("is_manager", [False, True])
@pytest.mark.parametrize(
    ("words", "said"),
    [("root@h4", f"would replace {SAVED}"), ("--yes root@h4", GOES_ON), ("root@h1", GOES_ON)],
)
def test_a_migration_needs_yes_to_found_or_adopt_a_second_cluster(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    words: str,
    said: str,
    is_manager: bool,
) -> None:
    fake_server(monkeypatch, is_manager=is_manager)
    command = ["--context", "default", "migrate", "--package", "/missing"]
    assert run([*command, *words.split(), "shop"]) == 2
    assert said in capsys.readouterr().err


@pytest.mark.parametrize(("host", "is_replaced"), [("root@h4", False), ("root@h1", True)])
def test_the_successor_of_a_leaving_manager_is_saved_only_for_the_saved_cluster(
    monkeypatch: pytest.MonkeyPatch, host: str, is_replaced: bool
) -> None:
    fake_server(monkeypatch, is_manager=True)
    removal = MagicMock()
    removal().__enter__().run = lambda _data, _move, go_on: go_on(parse_destination("root@h5"))
    remember = MagicMock()
    monkeypatch.setattr(migrate, "Removal", removal)
    monkeypatch.setattr(migrate, "remember_manager", remember)
    assert run(["--context", "default", "migrate", "--leave", "--yes", host, "shop"]) == 0
    assert remember.called == is_replaced
