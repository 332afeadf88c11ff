"""The task that is meant by an argument of `stack exec`, `cp` and `attach`."""

from typing import Any

import pytest

from stack.cli.containers.task_target import find_target
from stack.engine.client import EngineClient
from stack.errors import NotFound, StackError
from tests.unit.stack.cli.command_line import DEPLOY, Cli
from tests.unit.stack.cli.task_api import Api


@pytest.mark.parametrize(
    ("text", "container"),
    [
        ("shop_web", "shop_web-2"),  # the first that runs
        ("shop_web.3", "shop_web-3"),
        ("plain", "plain-2"),
        ("agent", "shop_agent-n1"),
        ("agent.n2", "shop_agent-n2"),
        ("agent.host-n2.example.net", "shop_agent-n2"),
        ("0123456789ab", "0123456789ab"),
    ],
)
def test_a_task_is_found_by_name_or_id(text: str, container: str) -> None:
    assert find_target(Api(), text).container == container  # type: ignore[arg-type]


def test_an_ambiguous_name_needs_its_stack() -> None:
    with pytest.raises(StackError, match="write one of blog_web, shop_web"):
        find_target(Api(), "web.1")  # type: ignore[arg-type]


def test_a_task_that_is_not_running_is_named() -> None:
    with pytest.raises(NotFound, match=r"no task shop_web\.1 runs: see 'stack service ps"):
        find_target(Api(), "shop_web.1")  # type: ignore[arg-type]


@pytest.mark.parametrize("text", ["web", "shop_web.2"])
def test_a_task_of_the_project_is_found_in_one_round_trip(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    cli(*DEPLOY)
    exchange = EngineClient._exchange
    round_trips = []

    def counted(*arguments: Any) -> Any:
        round_trips.append(arguments)
        return exchange(*arguments)

    monkeypatch.setattr("stack.cli.containers.task_target.project_here", lambda: "shop")
    monkeypatch.setattr("stack.console.service_names.project_here", lambda: "shop")
    with EngineClient.at(cli.host) as client:
        client.nodes()
        monkeypatch.setattr(EngineClient, "_exchange", counted)
        assert find_target(client, text).name.startswith("shop_web.")
    assert len(round_trips) == 1
