"""No command loses the saved cluster, or replaces it in silence."""

import os
from pathlib import Path
from unittest.mock import MagicMock

import click
import pytest

from stack.cli import migrate
from stack.cli.main import run
from stack.cli.nodes import saved_cluster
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


@pytest.mark.parametrize("words", ["root@h4", "--yes root@h4"])
def test_a_script_goes_on_to_a_second_cluster_and_the_former_addresses_are_kept(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: str
) -> None:
    former = tmp_path / "stackyard-former.txt"
    former.write_text("ssh://root@older\n")
    remember_cluster(SAVED, os.environ, {"1": SAVED, "2": "ssh://root@h2", "3": ""})
    for _ in range(2):
        run(["--context", "default", *ADD, *words.split()])
        said = capsys.readouterr().err
        assert GOES_ON in said
        assert f"'stack cluster use {SAVED}' returns to it" in said
    assert former.read_text() == f"ssh://root@older\n{SAVED} ssh://root@h2\n"


def test_a_personal_token_is_not_copied_to_the_former_addresses(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    remember_cluster("tcp://h1:2372", os.environ, token=f"stk_a_b.{'0' * 64}@h1")
    run(["--context", "default", *ADD, "root@h4"])
    assert "'stack team login'" in capsys.readouterr().err
    assert (tmp_path / "stackyard-former.txt").read_text() == "tcp://h1:2372\n"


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
@pytest.mark.parametrize(("host", "is_other"), [("root@h4", True), ("root@h1", False)])
def test_a_migration_that_founds_or_adopts_a_second_cluster_keeps_the_former_address(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
    host: str,
    is_other: bool,
    is_manager: bool,
) -> None:
    fake_server(monkeypatch, is_manager=is_manager)
    command = ["--context", "default", "migrate", "--package", "/missing"]
    assert run([*command, host, "shop"]) == 2
    assert GOES_ON in capsys.readouterr().err
    assert (tmp_path / "stackyard-former.txt").exists() == is_other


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
