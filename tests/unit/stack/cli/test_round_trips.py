"""Each request of a command costs a round trip, which over SSH is much of its time."""

from typing import Any

import pytest

from tests.unit.stack.cli.command_line import Cli


@pytest.mark.parametrize(
    ("line", "most"),
    [("ls", 3), ("services shop", 2), ("node ls", 3), ("ps shop", 5), ("status shop", 7)],
)
def test_a_listing_makes_few_requests(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, line: str, most: int
) -> None:
    cli("deploy", "--detach", "--resolve-image", "never", "shop")
    asked: list[str] = []
    answer = cli.engine.answer

    def counted(method: str, path: str, *rest: Any) -> Any:
        asked.append(path)
        return answer(method, path, *rest)

    monkeypatch.setattr(cli.engine, "answer", counted)
    cli(*line.split())
    assert 0 < len(asked) <= most, asked
