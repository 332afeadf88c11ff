"""Limits for image manifests."""

import json
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from cluster.features.registry.manifest import MAX_MANIFEST_BYTES
from cluster.features.registry.storage.blob_files import BlobFiles
from cluster.features.registry.storage.image_blobs import blobs_of, survey
from cluster.model.images.pushed_image import PushedImage
from cluster.model.units import Timestamp
from tests.unit.cluster.features.registry.images import digest_of, image, named


@pytest.fixture
def files(tmp_path: Path) -> BlobFiles:
    return BlobFiles(tmp_path)


def store(files: BlobFiles, content: bytes) -> str:
    digest = digest_of(content)
    assert files.write(digest, 0, len(content), content).is_complete
    return digest


def index(*parts: bytes, **more: object) -> bytes:
    return json.dumps({"manifests": [named(one) for one in parts], **more}).encode()


def test_a_blob_may_be_a_manifest_and_a_layer(files: BlobFiles) -> None:
    digest, blobs = image(b"layer")
    part = blobs[digest]
    outer_digest, outer = image(part)
    for content in (*blobs.values(), *outer.values()):
        store(files, content)
    found, missing = blobs_of(files, store(files, index(part, outer[outer_digest])))
    assert digest_of(b"layer") in found
    assert missing == ()


def test_a_manifest_that_is_too_large_is_rejected(files: BlobFiles) -> None:
    digest = store(files, index(filler="x" * MAX_MANIFEST_BYTES))
    with pytest.raises(InvalidArgument, match="its manifests have more than 4 MiB"):
        blobs_of(files, digest)


def test_manifests_that_are_too_large_together_are_rejected(files: BlobFiles) -> None:
    parts = [index(filler=f"{n}" * (MAX_MANIFEST_BYTES - 100)) for n in range(5)]
    for part in parts:
        store(files, part)
    with pytest.raises(InvalidArgument, match="or 16 MiB together"):
        blobs_of(files, store(files, index(*parts)))


def test_a_manifest_with_too_many_layers_is_rejected(files: BlobFiles) -> None:
    digest = store(files, index(*(str(number).encode() for number in range(5001))))
    with pytest.raises(InvalidArgument, match="more than 5000 layers"):
        blobs_of(files, digest)


def test_a_deeply_nested_manifest_is_rejected(files: BlobFiles) -> None:
    nested = b'{"manifests": [], "a": ' + b"[" * 1_000_000 + b"]" * 1_000_000 + b"}"
    with pytest.raises(InvalidArgument, match="invalid image manifest"):
        blobs_of(files, store(files, nested))


def test_an_unreadable_manifest_does_not_hide_other_images(files: BlobFiles) -> None:
    bad = store(files, b"no manifest")
    digest, blobs = image(b"layer")
    for content in blobs.values():
        store(files, content)
    images = [
        PushedImage(name=str(n), digest=one, pushed_at=Timestamp(1), author=author)
        for n, (one, author) in enumerate(((bad, ""), (digest, "token ci"), (digest, "user root")))
    ]
    size = sum(map(len, blobs.values()))
    assert survey(files, images) == (set(blobs), set(), {"ci": size, "": size})
