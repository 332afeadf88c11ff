"""Destructive commands ask for confirmation on a terminal, and nowhere else."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from stack.engine.own_cluster import remember_cluster
from tests.unit.stack.cli.command_line import DEPLOY, Cli

RUN = "import sys; from stack.cli.main import run; sys.exit(run(sys.argv[1:]))"


def run_on_terminal(
    cli: Cli, answer: str, *arguments: str, names_host: bool = True
) -> tuple[int, str]:
    """Run a command on a terminal with typed input; return its exit code and output."""
    host = ("-H", cli.host) if names_host else ()
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, f"{answer}\n".encode())
        command = [sys.executable, "-c", RUN, *host, *arguments]
        done = subprocess.run(
            command, stdin=terminal, stderr=terminal, stdout=subprocess.PIPE, check=False
        )
        return done.returncode, os.read(keyboard, 65536).decode()
    finally:
        os.close(keyboard)
        os.close(terminal)


def test_removing_a_stack_needs_a_confirmation(cli: Cli) -> None:
    cli(*DEPLOY)
    code, shown = run_on_terminal(cli, "n", "rm", "shop")
    assert code == 1
    assert "Remove shop (2 services) with all secrets, configs and networks? [y/N]" in shown
    assert shown.index(f"Cluster: {cli.host}") < shown.index("Remove shop")
    assert "nothing was changed" in shown
    assert len(cli.engine.services) == 2
    assert run_on_terminal(cli, "y", "rm", "shop")[0] == 0
    assert not cli.engine.services


def test_without_a_terminal_or_with_yes_there_is_no_confirmation(cli: Cli) -> None:
    cli(*DEPLOY)
    cli("rm", "shop")
    assert "?" not in cli.err
    cli(*DEPLOY)
    code, shown = run_on_terminal(cli, "n", "rm", "--yes", "shop")
    assert (code, "?" in shown) == (0, False)
    assert not cli.engine.services


@pytest.mark.parametrize(("managers", "is_asked"), [(1, True), (3, False)])
def test_leaving_with_the_last_manager_needs_a_confirmation(
    cli: Cli, managers: int, *, is_asked: bool
) -> None:
    cli.engine.managers = managers
    code, shown = run_on_terminal(cli, "n", "cluster", "leave", "--force")
    assert ("This is the last manager" in shown) == is_asked
    assert code == (1 if is_asked else 0)


def test_the_question_about_a_short_name_has_its_stack(cli: Cli) -> None:
    cli(*DEPLOY)
    _, shown = run_on_terminal(cli, "n", "service", "rm", "web")
    assert f"Cluster: {cli.host}" in shown
    assert "Remove shop_web with all tasks?" in shown


def test_a_new_stack_with_the_name_of_a_service_needs_a_confirmation(cli: Cli) -> None:
    code, shown = run_on_terminal(cli, "n", *DEPLOY, "web")
    assert (code, cli.engine.requests) == (1, [])
    assert "Deploy the new stack web?" in shown


def test_removing_a_secret_or_service_needs_a_confirmation(cli: Cli) -> None:
    cli(*DEPLOY)
    cli("secret", "create", "password", "docker-compose.yml")
    for kind, name, left in (
        ("secret", "password", cli.engine.files["secrets"]),
        ("service", "shop_web", cli.engine.services),
    ):
        before = len(left)
        code, shown = run_on_terminal(cli, "n", kind, "rm", name)
        assert (code, len(left)) == (1, before)
        assert f"Remove {name}" in shown
        assert run_on_terminal(cli, "y", kind, "rm", name)[0] == 0
        assert len(left) == before - 1


@pytest.mark.parametrize("command", ["down", "down web", "rm --yes shop"])
def test_a_removal_without_a_question_names_the_cluster_once(cli: Cli, command: str) -> None:
    cli(*DEPLOY)
    code, shown = run_on_terminal(cli, "", *command.split())
    assert (code, shown.count("Cluster: ")) == (0, 1)
    assert f"Cluster: {cli.host}, chosen by -H" in shown


def test_the_setting_that_has_chosen_the_cluster_is_named(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    cli(*DEPLOY)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", cli.host)
    remember_cluster(cli.host, os.environ)
    assert "chosen by DOCKER_HOST" in run_on_terminal(cli, "n", "rm", "shop", names_host=False)[1]
    monkeypatch.delenv("DOCKER_HOST")
    _, shown = run_on_terminal(cli, "n", "rm", "shop", names_host=False)
    assert f"saved in {tmp_path}/stackyard.json" in shown
