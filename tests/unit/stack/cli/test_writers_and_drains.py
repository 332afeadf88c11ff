"""What ``stack run`` checks for older managers, and what a drain says about data that stays."""

from __future__ import annotations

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


def test_beside_older_managers_the_client_refuses_a_second_server_and_removes_the_run(
    cli: Cli,
) -> None:
    container = {"Image": "db", "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}]}
    template = {"ContainerSpec": container}
    spec = {"Name": "db", "Labels": {}, "Mode": {"Replicated": {}}, "TaskTemplate": template}
    requests: list[str] = []
    others = cli.engine.answer

    def answer(method: str, path: str, query: dict[str, str], body: Any) -> Any:
        if "/stackyard/runs" in path:
            requests.append(method)
            return {"ID": "run"}
        if path.endswith("/services"):
            return [{"ID": "db", "Spec": spec}]
        if path.endswith("/tasks"):
            return [{"Status": {"State": "running"}}]
        return others(method, path, query, body)

    cli.engine.answer = answer  # type: ignore[method-assign]
    cli("run", "db", code=1)
    assert "db already runs its command on the data in /data" in cli.err
    assert requests == ["POST", "DELETE"]
