"""Reads which blobs an image consists of, from its manifest.

Formats: OCI image manifest and index, and Docker's schema 2 with its manifest list.
"""

from collections.abc import Collection, Iterable
from typing import Final

import msgspec

from cluster.errors import InvalidArgument
from cluster.model.images.pushed_image import check_digest
from cluster.model.placement import Platform
from stack.engine_api.attestations import attested_digest

MAX_MANIFEST_BYTES: Final = 4 * 1024 * 1024
_OCI: Final = "application/vnd.oci.image."


class Manifest(msgspec.Struct, frozen=True):
    """A manifest: its media type, and the digests of the blobs that it names.

    The blobs of an index are manifests themselves. An index lists the `platforms` of its images,
    and has no `config`. A single image has its platform in the blob `config`.
    """

    media_type: str
    references: tuple[str, ...]
    is_index: bool
    platforms: tuple[Platform, ...] = ()
    config: str = ""  # digest


class _Platform(msgspec.Struct, frozen=True):
    architecture: str = ""
    os: str = ""


class _Descriptor(msgspec.Struct, frozen=True):
    digest: str
    platform: _Platform | None = None
    annotations: object = None


class _Content(msgspec.Struct, frozen=True, rename="camel"):
    media_type: str = ""
    config: _Descriptor | None = None
    layers: tuple[_Descriptor, ...] = ()
    manifests: tuple[_Descriptor, ...] | None = None


def read_manifest(content: bytes, only: Collection[Platform] = ()) -> Manifest:
    """Read a manifest or an index; with `only`, an index is narrowed to these platforms.

    Raises:
        InvalidArgument: `content` is neither a manifest nor an index.
    """
    with InvalidArgument.wraps("invalid image manifest", msgspec.DecodeError, RecursionError):
        read = msgspec.json.decode(content, type=_Content)
    if read.manifests is not None:
        kind = "index.v1+json"
        found = _narrowed(read.manifests, only) if only else read.manifests
    elif read.config is not None:
        kind = "manifest.v1+json"
        found = (read.config, *read.layers)
    else:
        raise InvalidArgument("invalid image manifest: it has neither 'config' nor 'manifests'")
    return Manifest(
        read.media_type or f"{_OCI}{kind}",
        tuple(dict.fromkeys(check_digest(one.digest) for one in found)),
        read.manifests is not None,
        _known(one.platform for one in read.manifests or ()),
        read.config.digest if read.config is not None else "",
    )


def read_platform(config: bytes) -> tuple[Platform, ...]:
    """Return the platform in an image's configuration, nothing if there is none."""
    try:
        return _known([msgspec.json.decode(config, type=_Platform)])
    except msgspec.DecodeError, RecursionError:
        return ()


def _narrowed(parts: Iterable[_Descriptor], only: Collection[Platform]) -> tuple[_Descriptor, ...]:
    """Return the parts of an index that some platforms need, with their attestations."""
    kept = [part for part in parts if {*_known([part.platform])} <= {*only}]
    subjects = {"", *(part.digest for part in kept)}
    return tuple(part for part in kept if attested_digest(part.annotations) in subjects)


def _known(platforms: Iterable[_Platform | None]) -> tuple[Platform, ...]:
    """Return the real platforms, each once; entries with build attestations have none."""
    real = (p for p in dict.fromkeys(platforms) if p and p.architecture not in {"", "unknown"})
    return tuple(Platform(architecture=one.architecture, os=one.os) for one in real)
