"""A command destroys no data that it does not name, without a terminal's yes or ``--yes``."""

import shlex
from typing import Any

import click
import pytest

from stack.console import confirmation
from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.cli.volume_api import volume

LISTED = {
    "Volumes": [volume("rows", "h2", "data", "db"), volume("rows", "h1", "copy", "db")],
    "Copies": [],
    "Unreported": [],
}
DONE = {"ID": "job", "Steps": [], "Error": "", "IsDone": True}
DONE |= {"Removed": [], "Nodes": [], "FreedBytes": 0}
UNNAMED = {
    "volume prune": "rows on h1",
    "image prune": "images",
    "backup restore rows": "uploads",
    "backup restore rows --id k": "uploads",
    "backup restore --undo rows": "uploads",
    "backup restore -- rows": "uploads",
}
"""Commands, each with what it would destroy beyond its arguments."""


class Server:
    """The API of a service with two volumes; `changes` has the requests that change something."""

    def __init__(self) -> None:
        self.plan = {"Consequences": [], "Target": "h2", "Choice": "digest"}
        self.plan |= {"Volumes": ["rows", "uploads"], "ReplacesData": True}
        self.changes: list[str] = []

    def answer(self, method: str, path: str, _query: dict[str, str], _body: Any) -> Any:
        if method != "GET":
            self.changes.append(path)
        if method != "GET" or "/volume-jobs/" in path:
            return DONE
        if path.endswith("/services"):
            return []
        if "/services/" in path:
            return {"Spec": {"Name": "db"}}
        return LISTED if path.endswith("/volumes") else self.plan


@pytest.fixture
def server(cli: Cli) -> Server:
    made = Server()
    cli.engine.answer = made.answer  # type: ignore[method-assign]
    return made


@pytest.mark.parametrize(("command", "unnamed"), UNNAMED.items())
def test_a_script_is_refused_with_the_list_and_a_command_that_works(
    cli: Cli, server: Server, command: str, unnamed: str
) -> None:
    cli(*command.split(), code=2)
    assert not server.changes
    [error] = (line for line in cli.err.splitlines() if line.startswith("error:"))
    assert unnamed in error
    [printed] = (line for line in cli.err.splitlines() if line.startswith("  stack "))
    cli(*shlex.split(printed)[3:])  # `cli` adds "stack -H HOST"
    assert len(server.changes) == 1


@pytest.mark.parametrize("command", UNNAMED)
@pytest.mark.parametrize("agrees", [True, False])
def test_a_person_at_a_terminal_decides(
    cli: Cli, server: Server, monkeypatch: pytest.MonkeyPatch, command: str, agrees: bool
) -> None:
    monkeypatch.setattr(confirmation, "can_ask", lambda: True)
    monkeypatch.setattr(click, "confirm", lambda *_, **__: agrees)
    cli(*command.split(), code=0 if agrees else 1)
    assert bool(server.changes) == agrees


@pytest.mark.parametrize(
    ("command", "plan"),
    [
        ("volume rm rows", {}),
        ("backup restore rows uploads", {}),
        ("backup restore --stack shop", {}),
        ("backup restore rows --id k", {"Volumes": ["rows"]}),
        ("backup restore --undo rows-aside-1", {"Volumes": ["rows"]}),
        ("backup restore rows", {"ReplacesData": False}),
    ],
)
def test_a_script_needs_no_option_for_what_it_names(
    cli: Cli, server: Server, command: str, plan: dict[str, Any]
) -> None:
    server.plan |= plan
    cli(*command.split())
    assert server.changes
