"""Sizes and lists of names in messages."""

import pytest

from stack.engine_api.wording import format_size, name_some


@pytest.mark.parametrize(
    ("size_bytes", "text"),
    [(0, "0 B"), (999, "999 B"), (999_499, "999 kB"), (999_500, "1 MB"), (12_345_678, "12.3 MB"),
     (2 * 10**9, "2 GB"), (15 * 10**11, "1.5 TB"), (-2_000_000, "-2 MB")],
)  # fmt: skip
def test_a_size_has_three_digits_and_a_unit(size_bytes: int, text: str) -> None:
    assert format_size(size_bytes) == text


@pytest.mark.parametrize(
    ("names", "text"), [("", ""), ("ab", "a, b"), ("abcde", "a, b and 3 more")]
)
def test_names_beyond_the_limit_are_counted(names: str, text: str) -> None:
    assert name_some(iter(names), 2) == text
