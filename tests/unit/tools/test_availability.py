"""The soak test of availability measures what visitors see, and finds the manual's commands."""

import pytest

from tools.availability.traffic import Attempt, longest_pause_s, outage_s
from tools.availability.upkeep import commands_under


def test_a_single_success_does_not_end_an_outage() -> None:
    attempts = [
        Attempt(103, error="timed out"),
        Attempt(104, picture="a"),
        Attempt(107, error="timed out"),
        Attempt(110, picture="b"),
        Attempt(111, picture="c"),
    ]
    assert outage_s(attempts, began_s=100) == 10
    assert longest_pause_s(attempts, began_s=100) == 6


@pytest.mark.parametrize(
    ("heading", "blocks"),
    [
        ("Bring existing data", 1),
        ("Back it up", 1),
        ("Go back to a backup", 1),
        ("Replace a dead member", 2),
    ],
)
def test_the_page_has_the_commands_that_the_soak_test_types(heading: str, blocks: int) -> None:
    assert len(commands_under(heading)) == blocks
