"""A drain is refused if the managers are too old to move anonymous data."""

import pytest

from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.cli.volume_api import Volumes, volume


@pytest.mark.parametrize("command", ["node drain", "node update --availability drain"])
def test_a_drain_does_not_let_older_managers_give_data_up(cli: Cli, command: str) -> None:
    here = {"NodeID": cli.engine.nodes[0]["ID"]}
    volumes = Volumes(cli)
    volumes.listed = [
        volume("conf", "alpha", "data", "proxy", IsRenewable=True) | here,
        volume("db.1-data", "alpha", "data", "db", IsDispensable=True) | here,
    ]
    cli(*command.split(), "alpha", code=1)
    assert "would give up volume db.1-data" in cli.err
    assert cli.engine.nodes[0]["Spec"]["Availability"] == "active"
    volumes.listed[1]["StaysWithStack"] = True
    assert cli(*command.split(), "alpha") == "alpha\n"
