"""Without `stackd`, the commands that form a cluster do not change Docker's own Swarm."""

from pathlib import Path

import pytest

from stack.cli.main import run
from stack.cli.nodes import cluster
from stack.engine import endpoint
from tests.unit.stack.engine_server import EngineServer, serving


@pytest.mark.parametrize("command", ["init", "leave"])
def test_the_docker_engine_gets_no_request(
    command: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "STACK_TOKEN"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    missing = str(tmp_path / "stackd.sock")
    monkeypatch.setattr(cluster, "STACKD_SOCKET", missing)
    monkeypatch.setattr(endpoint, "_has_stackd", lambda: False)  # whatever this machine has
    docker = EngineServer()
    docker.is_swarm = True
    with serving(docker, tmp_path) as url:
        monkeypatch.setattr(endpoint, "DOCKER_SOCKET", url.removeprefix("unix://"))
        assert run(["cluster", command]) == 1
    assert docker.connections == 0
    assert missing in capsys.readouterr().err
