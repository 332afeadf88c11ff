"""``stack backup restore --to-volume`` never turns into a restore of the volume itself."""

from typing import Any

import pytest

from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.engine_server import Failure


@pytest.fixture
def requests(cli: Cli) -> list[str]:
    """The requests to a manager that has no such backup."""
    found: list[str] = []

    usual = cli.engine.answer

    def answer(method: str, path: str, *rest: Any) -> Any:
        if "/stackyard/" not in path:
            return usual(method, path, *rest)
        found.append(f"{method} {path.partition('/stackyard/')[2]}")
        raise Failure(404, "volume data has no backup")

    cli.engine.answer = answer
    return found


@pytest.mark.parametrize("options", ["", "--id abc", "--offsite"])
def test_a_refused_plan_is_followed_by_no_other_request(cli, requests, options: str) -> None:
    cli("backup", "restore", "data", "--to-volume", "copy", "--yes", *options.split(), code=1)
    assert "volume data has no backup" in cli.err
    assert requests == ["GET volumes/data/restore-to/copy"]


@pytest.mark.parametrize(
    "words",
    ["a --id abc --to-volume=", "a --to-volume ..", "a b --to-volume c"],
)
def test_wrong_usage_sends_nothing(cli, requests, words: str) -> None:
    cli("backup", "restore", "--yes", *words.split(), code=2)
    assert requests == []
