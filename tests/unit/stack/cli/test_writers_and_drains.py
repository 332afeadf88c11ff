"""What ``stack run`` checks for older managers, and what a drain says about data that stays."""

from typing import Any

import pytest

from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.cli.volume_api import Volumes, volume


@pytest.mark.parametrize("command", ["node drain", "node update --availability drain"])
def test_a_drain_names_the_anonymous_data_that_stays_and_not_what_is_made_anew(
    cli: Cli, command: str
) -> None:
    here = {"NodeID": cli.engine.nodes[0]["ID"]}
    volumes = Volumes(cli)
    volumes.listed = [
        volume("conf", "alpha", "data", "proxy", IsRenewable=True) | here,
        volume("db.1-data", "alpha", "data", "db", IsDispensable=True) | here,
    ]

    def answer(method: str, path: str, query: dict[str, str], body: Any) -> Any:
        if method == "POST":  # the leader gives them a new home as soon as the node is drained
            volumes.listed = []
        return volumes.answer(method, path, query, body)

    cli.engine.answer = answer  # type: ignore[method-assign]
    assert cli(*command.split(), "alpha") == "alpha\n"
    (warning,) = cli.err.splitlines()
    assert "db starts on another node without the data in its anonymous volume db.1-data" in warning
