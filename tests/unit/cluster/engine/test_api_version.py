import pytest

from cluster.engine.api_version import ApiVersion, engine_path, parse_version, split_path
from cluster.errors import InvalidArgument

V41 = ApiVersion(1, 41)


def test_invalid_versions_belong_to_the_path() -> None:
    for path in ("/vx/info", "/V1.41/info", "/v-1.41/info", "/v/info", "/v1.41a/info"):
        assert split_path(path) == (None, path)


def test_a_path_is_split_into_version_and_rest() -> None:
    assert split_path("/v1.41/services/x") == ("1.41", "/services/x")
    assert split_path("/services/x") == (None, "/services/x")
    assert split_path("/v1.41") == (None, "/v1.41")
    assert split_path("/volumes") == (None, "/volumes")


def test_invalid_versions_are_rejected() -> None:
    for text in ("1", "1.", "a.b", "1.2.3", "1.\u00b2", "1.41\n", f"1.{'9' * 5000}"):
        with pytest.raises(InvalidArgument):
            parse_version(text)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/v1.50/exec/a?x=/v1.50/", "/v1.41/exec/a?x=/v1.50/"),
        ("/v1.40/exec/a", "/v1.40/exec/a"),
        ("/v1.24/exec/a", "/v1.30/exec/a"),
        ("/exec/a", "/exec/a"),
    ],
)
def test_the_version_in_a_path_is_limited_to_what_the_engine_serves(
    path: str, expected: str
) -> None:
    assert engine_path(path, ApiVersion(1, 30), V41) == expected


def test_a_path_for_an_unknown_engine_keeps_its_version() -> None:
    assert engine_path("/v1.50/exec/a", None, None) == "/v1.50/exec/a"


@pytest.mark.parametrize(("text", "meant"), [("1.41.0", "1.41"), ("1.041", "1.41"), ("2", "2.0")])
def test_only_the_first_two_parts_of_a_version_count(text: str, meant: str) -> None:
    assert engine_path(f"/v{text}/x", None, None) == f"/v{meant}/x"
