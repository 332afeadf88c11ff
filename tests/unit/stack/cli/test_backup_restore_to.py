"""``stack backup restore --to`` never turns into a restore of the volume itself."""

from __future__ import annotations

from typing import Any

import pytest

from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.engine_server import Failure


@pytest.fixture
def requests(cli: Cli) -> list[str]:
    """The requests to a manager that does not know the option."""
    found: list[str] = []

    usual = cli.engine.answer

    def answer(method: str, path: str, *rest: Any) -> Any:
        if "/stackyard/" not in path:
            return usual(method, path, *rest)
        found.append(f"{method} {path.partition('/stackyard/')[2]}")
        raise Failure(404, "page not found")

    cli.engine.answer = answer
    return found


@pytest.mark.parametrize("options", ["", "--id abc", "--offsite"])
def test_an_older_manager_gets_no_request_that_it_knows(cli, requests, options: str) -> None:
    cli("backup", "restore", "data", "--to", "copy", "--yes", *options.split(), code=1)
    assert "upgrade stackd on the managers" in cli.err
    assert requests == ["GET volumes/data/restore-to/copy"]


@pytest.mark.parametrize(
    "words",
    [
        "a --id abc --to=",
        "a --to ..",
        "a b --to c",
        "a --to c --snapshot 1f",
        "a --to c --offsite --id abc --snapshot 1f",
    ],
)
def test_wrong_usage_sends_nothing(cli, requests, words: str) -> None:
    cli("backup", "restore", "--yes", *words.split(), code=2)
    assert requests == []
