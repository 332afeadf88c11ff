"""Finds the blobs of images among the files of a manager, by reading manifests.

What a manifest may cost is limited, as users write them. All functions block.
"""

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from cluster.errors import InvalidArgument
from cluster.features.registry.manifest import MAX_MANIFEST_BYTES, read_manifest, read_platform
from cluster.features.registry.storage.blob_files import BlobFiles
from cluster.model.images.pushed_image import PushedImage
from cluster.model.placement import Platform
from cluster.runtime.log import log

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


def blobs_of(
    files: BlobFiles, digest: str, only: Collection[Platform] = (), token: str = ""
) -> Blobs:
    """Find the blobs of an image, in all its platforms or `only` in these.

    With `token`, those are missing that this deploy token has neither sent nor been granted.

    Raises:
        InvalidArgument: a manifest is invalid, or the image has too many parts.
    """
    found: dict[str, int] = {}
    missing: list[str] = []
    read: set[str] = set()
    waiting = [_Part(digest, is_manifest=True)]
    manifest_bytes = 0
    while waiting:
        one, is_manifest = waiting.pop()
        if one in (read if is_manifest else found):
            continue
        state = files.state(one, token)
        if not state.is_complete:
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
        waiting += [_Part(below, manifest.is_index) for below in manifest.references]
        if len(found) + len(waiting) > MOST_BLOBS:
            raise InvalidArgument(f"image {digest}: it has more than {MOST_BLOBS} layers")
    return Blobs(found, tuple(dict.fromkeys(missing)))


def blobs_for(
    files: BlobFiles, digest: str, only: Collection[Platform], token: str, lending: Sequence[str]
) -> Blobs:
    """Find the blobs of an image that a token pushes, after granting it those of `lending` images.

    It raises as `blobs_of` does.
    """
    blobs = blobs_of(files, digest, only, token)
    while grant_from(files, token, blobs.missing, lending):
        blobs = blobs_of(files, digest, only, token)  # a granted manifest names further blobs
    return blobs


def withheld(files: BlobFiles, digest: str, token: str) -> tuple[str, ...]:
    """Return the blobs of an image, in any platform, that are here but are not a token's.

    An engine may choose a part of an index whose platform only resembles that of its node.
    """
    missing = blobs_of(files, digest, (), token).missing
    return tuple(blob for blob in missing if files.state(blob).is_complete)


def grant_from(
    files: BlobFiles, token: str, wanted: Iterable[str], images: Iterable[str]
) -> set[str]:
    """Grant a token those `wanted` blobs that are parts of `images`, and return these blobs.

    Blobs and images are given by their digests.
    """
    here = (digest for digest in wanted if files.state(digest).is_complete)
    lacking = {digest for digest in here if not files.state(digest, token).is_complete}
    granted: set[str] = set()
    for image in images:
        if granted == lacking:
            break
        with suppress(InvalidArgument):  # a stored image may be unreadable
            granted |= lacking & blobs_of(files, image).found.keys()
    for digest in granted:
        files.grant(digest, token)
    return granted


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
