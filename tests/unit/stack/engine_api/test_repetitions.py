"""Problems with one cause are said once, and nothing that a user needs is left out."""

from stack.engine_api.repetitions import Statement, said_once

NOTE = ("note", "engine")


def test_nodes_with_the_same_problem_share_a_row():
    found = [Statement(NOTE, f"h{number}", "is old", "upgrade") for number in range(1, 8)]
    assert said_once(found) == [
        Statement(NOTE, "h1, h2, h3, h4, h5 and 2 more", "is old", "upgrade")
    ]


def test_one_command_reboots_all_nodes_that_need_it():
    found = [
        Statement(NOTE, name, "is due", f"stack node reboot {name}", takes_nodes=True)
        for name in ("h1", "h2")
    ]
    [joined] = said_once(found)
    assert (joined.node, joined.remedy) == ("h1, h2", "stack node reboot h1 h2")


def test_volumes_with_the_same_problem_share_a_row():
    names = ("shop_a", "shop_b", "shop_c")
    found = [Statement(NOTE, "h1", f"volume {name}: is late", f"run {name}") for name in names]
    text = "volume shop_a: is late; likewise shop_b, shop_c"
    assert said_once(found) == [Statement(NOTE, "h1", text, "run shop_a")]


def test_a_stack_has_one_row_with_all_causes_and_remedies():
    found = [
        Statement(NOTE, "h1", "stack shop would wait: x", "do this"),
        Statement(NOTE, "h1", "stack shop would wait: y", "do this"),
        Statement(NOTE, "h1", "stack shop would wait: z", "do that"),
    ]
    text = "stack shop would wait: x; y; z"
    assert said_once(found) == [Statement(NOTE, "h1", text, "do this; do that")]


def test_different_problems_stay_apart_and_in_order():
    found = [
        Statement(NOTE, "h1", "is down", "replace h1"),
        Statement(NOTE, "h2", "is down", "replace h2"),
        Statement(("error", "engine"), "h3", "is down", "replace h1"),
        Statement(NOTE, "", "is down", "replace h1"),
        Statement(NOTE, "h1", "volume shop_a is late", "the disk is full"),
        Statement(NOTE, "h1", "volume shop_b is late", "the dump fails"),
        Statement(NOTE, "h1", "service shop_a: fails"),
        Statement(NOTE, "h1", "service shop_a: is slow"),
    ]
    assert said_once(found) == found
