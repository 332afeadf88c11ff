"""Problems with one cause are said once, and nothing that a user needs is left out."""

from stack.engine_api.repetitions import Statement, joined_findings, said_once


def late(name: str, cause: str = "no room", code: str = "volumes.backups") -> Statement:
    return Statement(code, "h1", f"volume {name} is late", f"run {name}", cause, (name,))


def test_nodes_with_the_same_problem_share_a_row():
    found = [Statement("engine.release", f"h{number}", "is old") for number in range(1, 8)]
    assert said_once(found) == [found[0]._replace(node="h1, h2, h3, h4, h5 and 2 more")]


def test_one_command_reboots_all_nodes_that_need_it():
    found = [Statement("reboot.due", f"h{n}", "is due", f"stack node reboot id{n}") for n in (1, 2)]
    [joined] = said_once(found)
    assert (joined.node, joined.remedy) == ("h1, h2", "stack node reboot id1 id2")


def test_volumes_with_the_same_problem_share_a_row_whatever_their_names():
    [joined] = said_once(map(late, ("uploads", "shop_a", "late")))
    assert joined.text == "volume uploads is late; likewise shop_a, late"
    assert joined.remedy == "run uploads"


def test_a_stack_has_one_row_with_all_causes_and_remedies():
    found = [
        Statement("volumes.no-return", "h1", f"it would wait: {cause}", remedy, cause, stack="shop")
        for cause, remedy in (("x", "do this"), ("y", "do this"), ("z", "do that"))
    ]
    joined, _ = said_once([*found, found[0]._replace(stack="blog")])
    assert (joined.text, joined.remedy) == ("it would wait: x; y; z", "do this; do that")


def test_different_problems_stay_apart_and_in_order():
    found = [
        Statement("nodes.down", "h1", "is down", "replace h1"),
        Statement("nodes.down", "h2", "is down", "replace h2"),
        Statement("nodes.down", "h3", "is down", "replace h1", severity="error"),
        Statement("nodes.down", "", "is down", "replace h1"),
        late("a"),
        late("b", "the dump fails"),
        late("c", code="volumes.offsite"),
        late("d", ""),
        late("e", ""),
    ]
    assert said_once(found) == found


def test_the_findings_of_a_leader_without_codes_are_shown():
    old = {"Severity": "error", "Check": "engine", "Text": "is old", "Remedy": "upgrade"}
    found = [old | {"Node": "h1"}, old | {"Node": "h2"}, old | {"Node": "h2", "Text": "is slow"}]
    rows = [(row["Node"], row["Text"]) for row in joined_findings(found)]
    assert rows == [("h1, h2", "is old"), ("h2", "is slow")]
