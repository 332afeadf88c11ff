import pytest
from msgspec.structs import replace

from cluster.errors import PermissionDenied
from cluster.features.registry.storage.push_quota import (
    MOST_BLOBS,
    MOST_IMAGES,
    MOST_RECORD_BYTES,
    PushQuota,
    check_images,
)
from cluster.model.images.pushed_image import PushedImage
from cluster.model.units import Timestamp


def test_the_unnamed_blobs_of_a_token_are_limited() -> None:
    quota = PushQuota()
    for number in range(MOST_BLOBS):
        quota.reserve("ci", str(number), 1, 1 << 30)
    quota.reserve("ci", "0", 2, 1 << 30)  # it goes on
    with pytest.raises(PermissionDenied, match="2000 layers that belong to no image"):
        quota.reserve("ci", "more", 1, 1 << 30)
    quota.reserve("other", "more", 1, 1 << 30)
    quota.release(["7"])
    quota.reserve("ci", "another", 1, 1 << 30)


def test_a_token_uses_at_most_three_quarters_of_the_space() -> None:
    quota = PushQuota()
    quota.count({"ci": 500}, ())
    quota.reserve("ci", "a", 250, 1000)
    assert quota.knows("ci", "a", 250)
    assert not quota.knows("ci", "a", 251)
    with pytest.raises(PermissionDenied, match=r"deploy token ci has .*`stack image prune`"):
        quota.reserve("ci", "b", 1, 1000)
    quota.count({"ci": 600}, {"x"})  # the blob has gone
    quota.reserve("ci", "b", 150, 1000)


def test_the_images_of_a_token_are_limited() -> None:
    kept = PushedImage(name="a", digest="", author="token ci", pushed_at=Timestamp(1))
    images = [kept] * MOST_IMAGES
    removed = replace(kept, removed_at=Timestamp(2))
    check_images("ci", [*images[1:], removed], 0)
    check_images("other", images, 0)
    with pytest.raises(PermissionDenied, match="deploy token ci has 10000 pushed images"):
        check_images("ci", images, 0)
    with pytest.raises(PermissionDenied, match=r"the list of all 1 pushed images has 16\.\d MiB"):
        check_images("ci", images[:1], MOST_RECORD_BYTES)
