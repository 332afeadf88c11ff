"""Options for durations accept seconds, and durations as in compose files."""

import click
import pytest

from stack.console.duration_type import duration


@pytest.mark.parametrize(
    ("text", "seconds"), [("30", 30), ("1.5", 1.5), ("30s", 30), ("1m30s", 90), ("0", 0)]
)
def test_a_duration_is_converted_to_seconds(text: str, seconds: float) -> None:
    assert duration(text) == seconds


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("soon", "'soon' is not a time: write seconds, or a duration such as 1m30s"),
        ("-1", "-1 is below 0"),
        ("-1s", "-1s is below 0"),
        ("nan", "nan is below 0"),
    ],
)
def test_an_invalid_duration_is_rejected_with_an_example(text: str, message: str) -> None:
    with pytest.raises(click.BadParameter, match=message):
        duration(text)
