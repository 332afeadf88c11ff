import pytest

from cluster.model.nodes.engine_version import keeps_internal_names, release


def test_a_release_is_parsed_up_to_its_suffix() -> None:
    assert release("20.10.24+dfsg1") == (20, 10, 24)
    assert release("29.0") == (29, 0, 0)
    assert release("dev") is None


@pytest.mark.parametrize(
    ("version", "keeps"),
    [
        *((one, True) for one in ("23.0.11", "25.0.5", "25.0.13", "26.0.0-rc1", "26.1.2-1~deb")),
        *((one, False) for one in ("20.10.24", "23.0.10", "24.0.9", "25.0.4", "26.1.3", "28.5.2")),
        ("", False),
    ],
)
def test_releases_that_do_not_resolve_names_in_internal_networks_are_known(
    version: str, *, keeps: bool
) -> None:
    assert keeps_internal_names(version) == keeps
