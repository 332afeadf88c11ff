import json

import pytest

from cluster.errors import InvalidArgument
from cluster.features.registry.manifest import read_manifest, read_platform
from cluster.model.placement import Platform
from tests.unit.cluster.features.registry.images import digest_of, image, named

AMD64 = Platform(architecture="amd64", os="linux")


def test_a_manifest_refers_to_its_configuration_and_to_each_layer_once() -> None:
    digest, blobs = image(b"layer", b"layer")
    found = read_manifest(blobs[digest])
    assert found.media_type == "application/vnd.oci.image.manifest.v1+json"
    assert list(found.references) == [found.config, digest_of(b"layer")]
    assert read_platform(blobs[found.config]) == (AMD64,)


def test_an_index_refers_to_manifests_and_lists_valid_platforms() -> None:
    parts = [
        {**named(b"1"), "platform": {"architecture": "amd64", "os": "linux"}},
        {**named(b"2"), "platform": {"architecture": "unknown", "os": "unknown"}},
    ]
    found = read_manifest(json.dumps({"mediaType": "list", "manifests": parts}).encode())
    assert found.media_type == "list"
    assert found.is_index
    assert found.platforms == (AMD64,)


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"{}",
        b"[1]",
        b'{"config": {"digest": "../x"}}',
        b'{"manifests": [{"digest": "md5:1"}]}',
    ],
)
def test_anything_else_is_rejected(content: bytes) -> None:
    with pytest.raises(InvalidArgument):
        read_manifest(content)
