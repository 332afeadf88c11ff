import json

import pytest

from cluster.api.filters import Filters
from cluster.errors import InvalidArgument

KNOWN = ("name", "label", "id", "dangling")


@pytest.mark.parametrize(
    "text", ['{"name":["web"]}', '{"name":{"web":true}}', '{"name":{"web":false}}']
)
def test_lists_and_maps_of_values_are_equivalent(text: str) -> None:
    filters = Filters.parse(text, KNOWN)
    assert filters.get("name") == ("web",)
    assert "name" in filters
    assert "id" not in filters


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("xx", "not valid JSON"),
        ("[]", "expected an object"),
        ('{"foo":["a"]}', "invalid filter 'foo'"),
        ('{"name":"a"}', "filters: name: expected"),
        ('{"name":[1]}', "filters: name: expected"),
        ('{"name":' * 100_000, "not valid JSON: Stack overflow"),
    ],
)
def test_an_invalid_filter_is_rejected(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message.replace("[", r"\[")):
        Filters.parse(text, KNOWN)


def test_missing_filters_match_everything() -> None:
    for text in (None, "", "null", "{}"):
        filters = Filters.parse(text, KNOWN)
        assert filters.one_is("name", "a")
        assert filters.one_starts("id", "a")
        assert filters.one_is_part_of("name", "a")
        assert filters.labels_fit("label", None)


def test_one_of_the_values_must_match_but_all_of_the_labels() -> None:
    filters = Filters.parse('{"name":["a","b"],"label":["x","y=1"]}', KNOWN)
    assert filters.one_is("name", "b")
    assert not filters.one_is("name", "bb")
    assert filters.one_starts("name", "zz", "bb")
    assert filters.one_is_part_of("name", "xbx")
    assert filters.labels_fit("label", {"x": "", "y": "1"})
    assert not filters.labels_fit("label", {"x": "", "y": "2"})
    assert not filters.labels_fit("label", {"y": "1"})
    assert not filters.labels_avoid("label", {"y": "1"})
    assert filters.labels_avoid("label", {"y": "2"})


@pytest.mark.parametrize(("value", "expected"), [("true", True), ("1", True), ("0", False)])
def test_flags_are_parsed(value: str, expected: bool) -> None:
    assert Filters.parse(f'{{"dangling":["{value}"]}}', KNOWN).flag("dangling") is expected


def test_an_invalid_flag_is_rejected() -> None:
    assert Filters.parse(None, KNOWN).flag("dangling") is None
    with pytest.raises(InvalidArgument, match="expected true or false"):
        Filters.parse('{"dangling":["maybe"]}', KNOWN).flag("dangling")


def test_the_number_of_values_is_limited() -> None:
    names = [str(number) for number in range(5000)]
    assert Filters.parse(json.dumps({"name": names}), ("name",)).one_starts("name", "4999x")
    with pytest.raises(InvalidArgument, match="name: 5001 values, the limit is 5000"):
        Filters.parse(json.dumps({"name": [*names, "x"]}), ("name",))
