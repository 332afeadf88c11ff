"""Commands follow the contexts of Docker's client, and errors name the context."""

from pathlib import Path

import pytest

from stack.cli.main import run
from tests.support.docker_contexts import use_context, write_context
from tests.unit.stack.cli.command_line import Cli


@pytest.fixture
def docker(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A configuration directory with the contexts here, which has a server, and gone."""
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "STACK_TOKEN"):
        monkeypatch.delenv(name, raising=False)
    directory = tmp_path / "docker"
    directory.mkdir()
    write_context(directory, "here", {"Host": cli.host})
    write_context(directory, "gone", {"Host": f"unix://{tmp_path}/gone.sock"})
    monkeypatch.setenv("DOCKER_CONFIG", str(directory))
    return directory


def test_commands_follow_the_context(
    cli: Cli, docker: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    use_context(docker, "here")
    assert run(["node", "ls", "-q"]) == 0
    use_context(docker, "gone")
    assert run(["--context", "here", "node", "ls", "-q"]) == 0
    monkeypatch.setenv("DOCKER_CONTEXT", "here")
    assert run(["node", "ls", "-q"]) == 0
    assert capsys.readouterr().out == "node1\n" * 3
    assert run(["--context", "here", "-H", cli.host, "node", "ls"]) == 2
    assert "cannot specify both --host and --context" in capsys.readouterr().err


def test_an_error_names_the_context_in_use(
    cli: Cli, docker: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    use_context(docker, "gone")
    note = (
        f"Docker's context 'gone' (currentContext in {docker}/config.json) was followed: choose "
        "another target with --context or -H, this host with --context default\n"
    )
    assert run(["ls"]) == 1
    error = capsys.readouterr().err
    assert error.startswith("error: cannot connect to unix://")
    assert error.endswith(f"\n{note}")
    assert run(["--context", "gone", "ls"]) == 1
    assert "was followed" not in capsys.readouterr().err, "the command names it"
    use_context(docker, "here")
    cli.engine.refusal = "This node is not a swarm manager."
    assert run(["cluster", "inspect"]) == 1
    error = capsys.readouterr().err
    assert error.startswith("error: This node is not a swarm manager.\nDocker's context 'here' (")


def test_the_current_context_never_changes_a_docker_engine_into_a_swarm(
    cli: Cli, docker: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    use_context(docker, "here")
    for command in (["init"], ["join", "--token", "SWMTKN-1-w", "10.0.0.1"], ["leave", "--force"]):
        assert run(["cluster", *command]) == 1
        error = capsys.readouterr().err
        assert error.startswith("error: context 'here' is a Docker Engine, not stackd: ")
        assert "--context default" in error
    assert cli.engine.requests == []
    assert run(["--context", "here", "cluster", "init"]) == 0
    cli.engine.audit = []  # as stackd has it
    assert run(["cluster", "init"]) == 0


def test_an_error_of_a_worker_names_the_managers(cli: Cli) -> None:
    cli.engine.refusal = refusal = (
        "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster "
        "state. Please run this command on a manager node or promote the current node to a manager."
    )
    cli("cluster", "inspect", code=1)
    managers = "The managers are 10.0.0.1: run the command there"
    assert cli.err == f"error: {refusal}\n{managers}\n", "Docker Swarm"
    cli.engine.audit = []  # as stackd has it
    cli("cluster", "inspect", code=1)
    example = ", or from here with an SSH login: stack -H ssh://root@10.0.0.1 ls"
    assert cli.err == f"error: {refusal}\n{managers}{example}\n"
