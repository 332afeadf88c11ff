from typing import Any

import pytest

from cluster.model.images.image_origin import (
    ImageOrigin,
    image_origin,
    origin_source,
    registry_host,
    repository,
    tagged_name,
)

ENGINES_STORE = {"DriverStatus": [["Backing Filesystem", "extfs"]]}
CONTAINERD_STORE = {"DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]]}
WEB, APP = "r:5000/team/web@sha256:1", "app@sha256:1"


@pytest.mark.parametrize(
    ("info", "version", "more", "repositories", "digests"),
    [
        (ENGINES_STORE, (1, 41), {}, {"r:5000/team/web", "app"}, (WEB, APP)),
        ({}, (1, 53), {}, {"r:5000/team/web", "app"}, (WEB, APP)),
        (CONTAINERD_STORE, (1, 51), {"Descriptor": {}}, None, ()),
        (CONTAINERD_STORE, (1, 53), {}, set(), ()),
        (CONTAINERD_STORE, (1, 53), {"Identity": {"Build": [{"Ref": "x"}]}}, set(), ()),
        (
            CONTAINERD_STORE,
            (1, 53),
            {"Identity": {"Pull": [{"Repository": "docker.io/library/app"}]}},
            {"app"},
            (APP,),
        ),
    ],
)
def test_digests_show_which_registries_have_an_image(
    info: dict[str, Any],
    version: tuple[int, int],
    more: dict[str, Any],
    repositories: set[str] | None,
    digests: tuple[str, ...],
) -> None:
    shown = {"Id": "sha256:1", "RepoDigests": [WEB, APP], **more}
    known = None if repositories is None else frozenset(repositories)
    assert image_origin(shown, origin_source(info, version)) == ImageOrigin(
        "sha256:1", known, digests
    )


def test_an_image_without_digests_is_in_no_registry() -> None:
    shown = {"Id": "sha256:1", "RepoDigests": None}
    assert image_origin(shown, origin_source({}, (1, 41))).repositories == frozenset()


@pytest.mark.parametrize(
    ("image", "name"),
    [
        ("app", "app"),
        ("docker.io/library/app:1@sha256:1", "app"),
        ("index.docker.io/team/app", "team/app"),
        ("r:5000/team/app:1", "r:5000/team/app"),
        ("r:5000/app@sha256:1", "r:5000/app"),
    ],
)
def test_names_of_a_repository_are_normalized(image: str, name: str) -> None:
    assert repository(image) == name


@pytest.mark.parametrize(
    ("image", "name"),
    [
        ("app", "app:latest"),
        ("docker.io/library/app:latest", "app:latest"),
        ("r:5000/app", "r:5000/app:latest"),
        ("r:5000/app:1@sha256:1", "r:5000/app:1"),
    ],
)
def test_names_of_a_tag_are_normalized(image: str, name: str) -> None:
    assert tagged_name(image) == name


@pytest.mark.parametrize(
    ("image", "host"),
    [
        ("redis", "docker.io"),
        ("team/redis:7", "docker.io"),
        ("index.docker.io/library/redis", "docker.io"),
        ("localhost/redis", "localhost"),
        ("Ghcr.io/team/web@sha256:0", "ghcr.io"),
        ("r:5000/web", "r:5000"),
        ("EVIL/img", "evil"),
    ],
)
def test_the_registry_is_the_host_in_the_name(image: str, host: str) -> None:
    assert registry_host(image) == host
