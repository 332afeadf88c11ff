from typing import Any

import pytest

from cluster.executor.images.image_cleanup import unused_images

ONE, TWO = ("sha256:" + digit * 64 for digit in "12")


def image(name: str, tags: list[str], digests: list[str]) -> dict[str, Any]:
    return {"Id": name, "RepoTags": tags, "RepoDigests": digests}


LISTED = [
    image("running", ["web:1"], [f"web@{ONE}"]),
    image("stopped", ["db:1"], [f"db@{ONE}"]),
    image("in a revision", [], [f"127.0.0.1:2374/shop-web@{TWO}"]),
    image("by its tag", ["redis:8"], ["redis@sha256:3"]),
    image("built here", ["mine:1"], []),
    image("old", ["<none>:<none>"], [f"127.0.0.1:2374/shop-web@{ONE}"]),
    image("pulled", ["old:1", "old:2"], ["old@sha256:4"]),
    image("without a name", ["<none>:<none>"], ["<none>@<none>"]),
    image("without a name, in containerd's store", [], []),
    image("pulled, and given another name", ["own:1"], ["nginx@sha256:5"]),
]
CONTAINERS = [{"ImageID": "running"}, {"ImageID": "stopped"}]
USED = (f"shop-web:latest@{TWO}", "docker.io/library/redis:8")


@pytest.mark.parametrize("has_containerd_store", [False, True])
def test_used_and_locally_built_images_are_kept(has_containerd_store: bool) -> None:
    """With containerd's store, images that were built here have digests too."""
    listed = [
        {**one, "RepoDigests": one["RepoDigests"] or [f"mine@{ONE}"]}
        if has_containerd_store and one["RepoTags"]
        else one
        for one in LISTED
    ]
    found = unused_images(
        listed,
        CONTAINERS,
        USED,
        lambda name, image_id: (name[:3], image_id) == ("old", "pulled"),
        has_containerd_store=has_containerd_store,
    )
    assert [one.id for one in found] == ["old", "pulled"]
    assert [one.names for one in found] == [
        (f"127.0.0.1:2374/shop-web@{ONE}",),
        ("old:1", "old:2"),
    ]
