import pytest

from cluster.api.versions import (
    NEWEST,
    OLDEST,
    UnsupportedVersion,
    check_version,
    common_version,
    offered_version,
)
from cluster.engine.api_version import ApiVersion, split_path

V41, V47, V99 = ApiVersion(1, 41), ApiVersion(1, 47), ApiVersion(1, 99)


def test_the_common_version_is_the_lower_of_both() -> None:
    assert common_version(V41) == V41
    assert common_version(ApiVersion(1, 99)) == NEWEST
    assert common_version(None) == NEWEST


def test_the_offered_version_is_that_of_the_engine_within_limits() -> None:
    offered = {
        engine: offered_version(engine) for engine in (V41, ApiVersion(1, 44), V47, V99, None)
    }
    assert [str(version) for version in offered.values()] == [
        "1.44",
        "1.44",
        "1.47",
        "1.52",
        "1.52",
    ]


def test_a_request_without_version_gets_the_newest() -> None:
    assert check_version(None, V41) == V41
    assert check_version("1.24", V41) == ApiVersion(1, 24)


def test_all_versions_are_served_whichever_is_offered() -> None:
    for version in (OLDEST, V41, V47, NEWEST):
        assert check_version(str(version), V41) == version


def test_unsupported_versions_get_dockers_error_messages() -> None:
    with pytest.raises(UnsupportedVersion) as caught:
        check_version("1.99", V41)
    assert str(caught.value) == (
        "client version 1.99 is too new. Maximum supported API version is 1.52"
    )
    assert not caught.value.is_plain
    with pytest.raises(UnsupportedVersion) as caught:
        check_version("1.9", V41)
    assert str(caught.value) == (
        "client version 1.9 is too old. Minimum supported API version is 1.24, "
        "please upgrade your client to a newer version"
    )
    assert caught.value.is_plain


@pytest.mark.parametrize(
    ("text", "way"),
    [
        ("1", "old"),
        ("1.", "old"),
        (".", "old"),
        ("1..41", "old"),
        ("0.99", "old"),
        ("1.23.9", "old"),
        ("2", "new"),
        ("1.53", "new"),
        ("1." + "9" * 5000, "new"),
    ],
)
def test_any_digits_and_dots_are_parsed_as_a_version(text: str, way: str) -> None:
    assert split_path(f"/v{text}/info") == (text, "/info")
    with pytest.raises(UnsupportedVersion, match=f"client version {text} is too {way}"):
        check_version(text, V41)


@pytest.mark.parametrize(("text", "meant"), [("1.41.0", V41), ("1.041", V41), ("1.24", OLDEST)])
def test_only_the_first_two_parts_of_a_version_count(text: str, meant: ApiVersion) -> None:
    assert check_version(text, V41) == meant
