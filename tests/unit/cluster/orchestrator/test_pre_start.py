"""Which nodes may run the `pre_start` steps of a service."""

import pytest

from cluster.model.ids import NodeId
from cluster.orchestrator.pre_start import may_run_steps
from tools.support.builders import make_node


@pytest.mark.parametrize(
    ("state", "availability", "has_begun", "may"),
    [
        ("ready", "active", False, True),
        ("unknown", "active", False, False),
        ("unknown", "active", True, True),  # a new leader waits for the node that runs them
        ("unknown", "pause", True, False),
        ("down", "active", True, False),
    ],
)
def test_a_node_that_has_begun_keeps_the_steps_after_a_change_of_leaders(
    state: str, availability: str, has_begun: bool, may: bool
) -> None:
    node = make_node("a", state=state, availability=availability)
    assert may_run_steps(node, {NodeId("a")} if has_begun else set()) is may
