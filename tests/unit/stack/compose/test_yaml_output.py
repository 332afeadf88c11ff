"""Written YAML is read as the same value."""

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from stack.compose.tree import to_plain
from stack.compose.yaml_output import write_yaml
from stack.compose.yaml_reader import read_yaml


@pytest.mark.parametrize(
    "text",
    ["1234e56", "1e6", "+.5", "0o17", "017", "1_000", "2024-1-5", "2024-01-01", "~", "", "y", "<<"],
)
def test_strings_that_look_like_other_types_stay_strings(text: str) -> None:
    (read,) = read_yaml(write_yaml({"key": text, text: [text]}), "a.yml")
    assert to_plain(read) == {"key": text, text: [text]}


SIGNS = "0179+-.:~=#&*!%@`|>{}[],?'\"\\$_ \t\n\r\0\x07\x7f\x85\xa0\u2028\ufeffexyNé😀"
WORDS = ("0x1F", "0o17", "12:30", "2026-01-02", "null", "on", "off", "true", "<<", "---", "...")
ODD = (*SIGNS, *WORDS, ".inf", " #", ": ", "- ", "word " * 20, "a" * 140)
TEXTS = st.lists(st.sampled_from(ODD), max_size=6).map("".join) | st.text(max_size=8)
NUMBERS = st.integers(-(2**63), 2**64 - 1) | st.floats(allow_nan=False)
VALUES = st.recursive(
    TEXTS | NUMBERS | st.booleans() | st.none(),
    lambda below: st.lists(below, max_size=3) | st.dictionaries(TEXTS, below, max_size=3),
    max_leaves=6,
)


@settings(max_examples=300, deadline=None)
@given(st.dictionaries(TEXTS, VALUES, min_size=1, max_size=3))
def test_every_value_can_be_written_and_read(value: dict[str, object]) -> None:
    text = write_yaml(value)
    (ours,) = read_yaml(text, "a.yml")
    assert repr(to_plain(ours)) == repr(value)  # 1 is not 1.0, and the order counts
    assert repr(yaml.load(text, Loader=yaml.CSafeLoader)) == repr(value)
    assert not {"\x85", "\u2028", "\u2029"} & set(text)  # line breaks of YAML 1.1, not of 1.2


def test_a_string_that_some_parsers_read_as_infinity_is_quoted() -> None:
    assert write_yaml({"tag": "12e4567"}) == "tag: '12e4567'\n"


def test_other_strings_are_not_quoted() -> None:
    assert write_yaml({"image": "web:1.0", "hash": "12ab"}) == "image: web:1.0\nhash: 12ab\n"


@pytest.mark.parametrize("text", ["no", "on", "0o7", "1e3", "22:22", "0x1F", "1_000", "2026-01-02"])
def test_a_string_is_quoted_if_either_version_of_yaml_reads_another_type(text: str) -> None:
    assert write_yaml({"key": text}) == f"key: '{text}'\n"


def test_a_shared_value_is_repeated_without_an_anchor() -> None:
    shared = ["x"]
    assert write_yaml({"a": shared, "b": shared}) == "a:\n- x\nb:\n- x\n"
