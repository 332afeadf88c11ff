"""The task that is meant by an argument of `stack exec`, `cp` and `attach`."""

from typing import Any

import pytest

from stack.cli.containers.task_target import find_target, reaching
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


def test_a_container_on_an_unreachable_node_is_explained() -> None:
    api: Any = Api()
    missing = NotFound(404, "No such container: abc")
    with pytest.raises(NotFound), reaching(api, find_target(api, "shop_web.2")):
        raise missing
    [note] = missing.__notes__
    assert note.startswith("shop_web.2 runs on host-n2.example.net, and host-n1.example.net ")
    assert "as Docker Swarm does: connect to host-n2" in note
    ended = NotFound(404, "No such container: abc")
    with pytest.raises(NotFound), reaching(api, find_target(api, "shop_web.3")):
        raise ended
    assert not hasattr(ended, "__notes__")  # it was there a moment ago


def test_a_node_that_has_left_does_not_hide_the_error() -> None:
    class Left(Api):
        def node(self, node_id: str) -> dict[str, Any]:
            raise NotFound(404, f"node {node_id} not found")

    api: Any = Left()
    with (
        pytest.raises(NotFound, match="No such container"),
        reaching(api, find_target(api, "shop_web.2")),
    ):
        raise NotFound(404, "No such container: abc")
