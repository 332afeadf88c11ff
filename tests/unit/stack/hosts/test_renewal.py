"""When `stack cluster renew` refuses to sign."""

from stack.engine.payloads import Node
from stack.hosts.renewal import missing_majority, wrong_clock


def test_only_voters_count_for_the_majority() -> None:
    nodes: list[Node] = [{"ID": f"h{number}", "IsVoter": number < 4} for number in range(1, 6)]
    assert not missing_majority(nodes, {"h1", "h3"})
    said = missing_majority(nodes, {"h1", "h4", "h5"})
    assert said == "2 of 3 managers must take part: missing h2, h3"


def test_a_clock_is_wrong_if_it_differs_by_more_than_minutes() -> None:
    assert not wrong_clock(host_s=300, own_s=0)
    assert "2.0 hours ahead of" in wrong_clock(host_s=7200, own_s=0)
    assert "2.0 hours behind" in wrong_clock(host_s=0, own_s=7200)
