"""Small images as files of a registry."""

import hashlib
import json
from collections.abc import Iterable

from cluster.features.registry.storage.image_store import ImageStore


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def image(*layers: bytes, architecture: str = "amd64") -> tuple[str, dict[str, bytes]]:
    """The digest of an image's manifest, and all its blobs."""
    config = json.dumps({"architecture": architecture, "os": "linux"}).encode()
    manifest = json.dumps(
        {"schemaVersion": 2, "config": named(config), "layers": [named(one) for one in layers]}
    ).encode()
    return digest_of(manifest), {digest_of(one): one for one in (manifest, config, *layers)}


def for_platforms(*architectures: str) -> tuple[str, dict[str, bytes]]:
    """The same for an index; the only layer of each architecture is its name."""
    parts, blobs = [], {}
    for name in architectures:
        digest, own = image(name.encode(), architecture=name)
        parts.append({**named(own[digest]), "platform": {"architecture": name, "os": "linux"}})
        blobs.update(own)
    index = json.dumps({"schemaVersion": 2, "manifests": parts}).encode()
    return digest_of(index), {**blobs, digest_of(index): index}


def with_attestations(*architectures: str) -> tuple[str, dict[str, bytes]]:
    """An index like an official image's; the layer of each attestation is "about ARCHITECTURE"."""
    plain, blobs = for_platforms(*architectures)
    parts = json.loads(blobs.pop(plain))["manifests"]
    for name, part in zip(architectures, list(parts), strict=True):
        digest, own = image(f"about {name}".encode(), architecture="unknown")
        platform = {"architecture": "unknown", "os": "unknown"}
        annotations = {"vnd.docker.reference.digest": part["digest"]}
        parts.append({**named(own[digest]), "platform": platform, "annotations": annotations})
        blobs.update(own)
    index = json.dumps({"schemaVersion": 2, "manifests": parts}).encode()
    return digest_of(index), {**blobs, digest_of(index): index}


def named(content: bytes) -> dict[str, object]:
    return {"digest": digest_of(content), "size": len(content)}


async def fill(store: ImageStore, blobs: Iterable[bytes]) -> None:
    for content in blobs:
        state = await store.write(digest_of(content), 0, len(content), content)
        assert state.is_complete
