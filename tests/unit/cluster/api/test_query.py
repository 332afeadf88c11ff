import pytest

from cluster.api.query import lenient_flag, object_version, read_number, read_timestamp, strict_flag
from cluster.errors import InvalidArgument


@pytest.mark.parametrize("text", ["", "0", "no", "False", "NONE"])
def test_some_values_of_a_lenient_flag_mean_false(text: str) -> None:
    assert not lenient_flag({"force": text}, "force")


@pytest.mark.parametrize("text", ["1", "true", "True", "anything"])
def test_all_other_values_of_a_lenient_flag_mean_true(text: str) -> None:
    assert lenient_flag({"force": text}, "force")


def test_an_invalid_value_of_a_strict_flag_is_rejected() -> None:
    assert strict_flag({"status": "True"}, "status")
    assert not strict_flag({"status": "f"}, "status")
    assert not strict_flag({}, "status")
    with pytest.raises(InvalidArgument, match="invalid value for status: maybe"):
        strict_flag({"status": "maybe"}, "status")


@pytest.mark.parametrize("text", ["", "abc", "-1", "1.0", "²", "1" * 5000])
def test_an_invalid_version_is_rejected(text: str) -> None:
    assert object_version({"version": "12"}, "service") == 12
    with pytest.raises(InvalidArgument, match=f"invalid service version '{text}'"):
        object_version({"version": text}, "service")


@pytest.mark.parametrize("text", ["x", "-1", "²", "1.x", "1" * 5000])
def test_a_timestamp_is_a_number_of_seconds(text: str) -> None:
    assert read_timestamp("since", "12.5") == 12_500_000_000
    with pytest.raises(InvalidArgument, match="expected seconds since 1970"):
        read_timestamp("since", text)


@pytest.mark.parametrize("text", ["x", "", "-1", "0", "11", "²", "1" * 5000])
def test_a_number_stays_within_its_bounds(text: str) -> None:
    assert read_number("limit", "10", "1 to 10", low=1, high=10) == 10
    with pytest.raises(InvalidArgument, match=f"invalid limit '{text}': expected 1 to 10"):
        read_number("limit", text, "1 to 10", low=1, high=10)
