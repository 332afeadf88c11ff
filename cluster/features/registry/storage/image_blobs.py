"""Finds the blobs of images among the files of a manager, by reading manifests.

What a manifest may cost is limited, as users write them. All functions block.
"""

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from cluster.errors import InvalidArgument
from cluster.features.registry.manifest import MAX_MANIFEST_BYTES, read_manifest, read_platform
from cluster.features.registry.storage.blob_files import BlobFiles
from cluster.log import log
from cluster.model.placement import Platform
from cluster.model.pushed_image import PushedImage

MOST_BLOBS: Final = 5000
"""The most blobs that one image may have, in all its platforms."""

_MOST_BYTES: Final = 16 << 20  # of its manifests


class Blobs(NamedTuple):
    """The blobs of an image that are here, with their sizes, and those that are missing.

    What a missing manifest names is unknown, and thus in neither.
    """

    found: dict[str, int]
    missing: tuple[str, ...]


class Survey(NamedTuple):
    """The blobs of kept images, the blobs that only removed images have, and each token's bytes."""

    kept: set[str]
    removed: set[str]
    bytes_by_token: dict[str, int]


class _Part(NamedTuple):
    digest: str
    is_manifest: bool
    is_needed: bool  # an image is complete without the other parts


def blobs_of(files: BlobFiles, digest: str, only: Collection[Platform] = ()) -> Blobs:
    """Find the blobs of an image, in all its platforms or `only` in these.

    Raises:
        InvalidArgument: a manifest is invalid, or the image has too many parts.
    """
    found: dict[str, int] = {}
    missing: list[str] = []
    read: set[str] = set()
    waiting = [_Part(digest, is_manifest=True, is_needed=True)]
    manifest_bytes = 0
    while waiting:
        one, is_manifest, is_needed = waiting.pop()
        if one in (read if is_manifest else found):
            continue
        state = files.state(one)
        if not state.is_complete:
            if is_needed:
                missing.append(one)
            continue
        found[one] = state.received_bytes
        if not is_manifest:
            continue
        read.add(one)
        manifest_bytes += state.received_bytes
        if state.received_bytes > MAX_MANIFEST_BYTES or manifest_bytes > _MOST_BYTES:
            raise InvalidArgument(
                f"image {digest}: its manifests have more than {MAX_MANIFEST_BYTES >> 20} MiB, or "
                f"{_MOST_BYTES >> 20} MiB together"
            )
        manifest = read_manifest(files.read(one, 0, MAX_MANIFEST_BYTES)[0], only)
        only = ()  # the platforms narrow only the top manifest
        # Optional parts are looked at last, as a needed part may name the same manifest.
        waiting += [_Part(below, is_manifest=True, is_needed=False) for below in manifest.optional]
        waiting += [_Part(below, manifest.is_index, is_needed) for below in manifest.references]
        if len(found) + len(waiting) > MOST_BLOBS:
            raise InvalidArgument(f"image {digest}: it has more than {MOST_BLOBS} layers")
    return Blobs(found, tuple(dict.fromkeys(missing)))


def platforms_of(files: BlobFiles, digest: str) -> tuple[Platform, ...]:
    """Return the platforms that an image is made for."""
    manifest = read_manifest(files.read(digest, 0, MAX_MANIFEST_BYTES)[0])
    if not manifest.config:
        return manifest.platforms
    return read_platform(files.read(manifest.config, 0, MAX_MANIFEST_BYTES)[0])


def kept_platforms(images: Iterable[PushedImage]) -> dict[str, set[Platform]]:
    """Return for which platforms each digest is kept; the empty set stands for all."""
    found: dict[str, set[Platform]] = {}
    for one in (one for one in images if one.is_kept):
        own = set(one.platforms if one.is_stored else ())
        others = found.get(one.digest, own)
        found[one.digest] = own | others if own and others else set()
    return found


def survey(files: BlobFiles, images: Collection[PushedImage]) -> Survey:
    """Find the blobs of all images."""
    kept: set[str] = set()
    removed: set[str] = set()
    by_token: dict[str, dict[str, int]] = {}
    tokens: dict[str, set[str]] = {}  # by digest
    for image in images:
        tokens.setdefault(image.digest, set()).update({image.token} if image.is_kept else ())
    platforms = kept_platforms(images)
    for digest, owners in tokens.items():
        try:
            found, missing = blobs_of(files, digest, platforms.get(digest, ()))
        except InvalidArgument as error:
            log.warning("an image cannot be read", image=digest, error=str(error))
            continue
        (kept if owners else removed).update(found, missing)
        for token in owners:
            by_token.setdefault(token, {}).update(found)
    taken = {token: sum(sizes.values()) for token, sizes in by_token.items()}
    return Survey(kept, removed - kept, taken)
