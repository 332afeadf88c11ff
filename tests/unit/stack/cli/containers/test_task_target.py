"""The task that is meant by an argument of `stack exec`, `cp` and `attach`."""

import pytest

from stack.cli.containers.task_target import find_target
from stack.errors import NotFound, StackError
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
