"""Off-site saves, and the advice about the remembered manager."""

from pathlib import Path
from typing import Any

import pytest

from stack.cli.main import run
from stack.engine import endpoint
from stack.engine.own_cluster import remember_cluster
from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.engine_server import Failure


def test_a_save_is_followed_as_a_job(cli: Cli) -> None:
    job = {"ID": "1"}

    def answer(method: str, *_: Any) -> Any:
        return job if method == "POST" else {"Steps": ["uploading a"], "Error": "", "IsDone": True}

    cli.engine.answer = answer
    assert cli("backup", "offsite", "run") == "off-site: uploading a\nsaved\n"


@pytest.mark.parametrize(
    ("error", "is_blamed"),
    [("node h3 went away", False), ("This node is not a swarm manager.", True)],
)
def test_the_remembered_manager_is_blamed_only_if_it_is_none(
    cli: Cli,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    error: str,
    *,
    is_blamed: bool,
) -> None:
    usual = cli.engine.answer

    def answer(method: str, path: str, *more: Any) -> Any:
        if path.endswith(("/_ping", "/info")):
            return usual(method, path, *more)
        raise Failure(503, error)

    cli.engine.answer = answer
    monkeypatch.setattr(endpoint, "_has_stackd", lambda: False)  # whatever this machine has
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        monkeypatch.delenv(name, raising=False)
    remember_cluster(cli.host, {"DOCKER_CONFIG": str(tmp_path)})
    assert run(["backup", "offsite", "run"]) == 1
    assert ("stack cluster use" in capsys.readouterr().err) == is_blamed
