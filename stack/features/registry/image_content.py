"""Compares two images by what their containers get: their files and their settings.

Dates do not count, nor do history, compression and attestations, as these differ between two builds
of one source. `stack.features.registry.rebuilds` compares a new build with the running image.

Formats: OCI image index, manifest, configuration and layer, and their forerunners by Docker.
"""

import hashlib
import json
import tarfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from io import BufferedReader
from typing import IO, Final, NamedTuple, cast

from stack.engine.payloads import Json
from stack.engine_api.host_paths import normal_path

OpenBlob = Callable[[str], AbstractContextManager[IO[bytes]]]
"""Opens the blob with a digest."""

_PLATFORM: Final = ("os", "architecture", "variant")
_OF_BUILDER: Final = ("Image", "ArgsEscaped")
"""Settings that a builder notes for itself, and that have no effect on Linux."""

_ATTRIBUTES: Final = ("SCHILY.", "LIBARCHIVE.xattr.")
"""Begin the headers of tar that hold extended attributes, such as a program's capabilities."""


class _Layer(NamedTuple):
    digest: str
    size_bytes: int
    diff_id: str  # the digest before compression


class _Image(NamedTuple):
    """An image for one platform."""

    settings: Json
    layers: tuple[_Layer, ...]


class _File(NamedTuple):
    """All that a layer says of a file, except its dates."""

    kind: bytes
    mode: int
    owner: tuple[int, int]
    target: str  # of a link
    device: tuple[int, int]
    attributes: dict[str, str]
    checksum: bytes


def differences(one: str, other: str, open_blob: OpenBlob) -> list[str]:
    """Name some settings or files in which the images with two digests differ; [] if none do.

    It reads only layers that differ, the small ones first, and stops at the first difference.

    Raises:
        ValueError: an image is malformed, or has a compression that Python cannot read.
    """
    try:
        return _differences(one, other, open_blob)
    except (tarfile.TarError, zlib.error, EOFError, KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"an image has an unknown format: {error}") from None


def _differences(one: str, other: str, open_blob: OpenBlob) -> list[str]:
    first = dict(_images_of(one, open_blob))
    second = dict(_images_of(other, open_blob))
    if first.keys() != second.keys():
        return ["its platforms"]
    pairs: list[tuple[_Layer, _Layer]] = []
    for platform, image in first.items():
        counterpart = second[platform]
        if names := _differing_keys(image.settings, counterpart.settings):
            return [f"the setting {name}" for name in names]
        if len(image.layers) != len(counterpart.layers):
            return ["the number of its layers"]
        pairs += zip(image.layers, counterpart.layers, strict=True)
    for layer, other_layer in sorted(pairs, key=lambda pair: pair[0].size_bytes):
        if layer.diff_id == other_layer.diff_id:
            continue
        files = _files_of(layer.digest, open_blob)
        if paths := _differing_keys(files, _files_of(other_layer.digest, open_blob)):
            return paths
    return []


def _images_of(digest: str, open_blob: OpenBlob) -> Iterator[tuple[tuple[str, ...], _Image]]:
    """Yield each platform of an image or an index, with its image."""
    manifest = _read_json(digest, open_blob)
    if "manifests" in manifest:
        for part in manifest["manifests"]:
            is_attestation = (part.get("platform") or {}).get("architecture") == "unknown"
            if not is_attestation:
                yield from _images_of(part["digest"], open_blob)
        return
    config = _read_json(manifest["config"]["digest"], open_blob)
    given = config.get("config") or {}
    # The classic builder writes out the empty settings that BuildKit leaves out.
    settings = {name: value for name, value in given.items() if value and name not in _OF_BUILDER}
    settings.setdefault("WorkingDir", "/")
    listed = zip(manifest.get("layers") or (), config["rootfs"].get("diff_ids") or (), strict=True)
    layers = tuple(_Layer(layer["digest"], layer["size"], diff_id) for layer, diff_id in listed)
    yield tuple(config.get(key, "") for key in _PLATFORM), _Image(settings, layers)


def _read_json(digest: str, open_blob: OpenBlob) -> Json:
    with open_blob(digest) as blob:
        content: Json = json.load(blob)
    return content


def _files_of(digest: str, open_blob: OpenBlob) -> dict[str, _File]:
    """Return the entries of a layer by their paths; one that deletes a file is like any other."""
    files = {}
    with open_blob(digest) as blob, tarfile.open(fileobj=blob, mode="r:*") as archive:
        for entry in archive:
            headers = entry.pax_headers.items()
            files[normal_path(entry.name)] = _File(
                kind=entry.type,
                mode=entry.mode & 0o7777,  # older engines add the kind of file
                owner=(entry.uid, entry.gid),
                target=entry.linkname,
                device=(entry.devmajor, entry.devminor),
                attributes={key: value for key, value in headers if key.startswith(_ATTRIBUTES)},
                checksum=_checksum(archive.extractfile(entry) if entry.isreg() else None),
            )
    return files


def _checksum(file: IO[bytes] | None) -> bytes:
    if file is None:
        return b""
    return hashlib.file_digest(cast("BufferedReader", file), "sha256").digest()


def _differing_keys(one: Json, other: Json) -> list[str]:
    return sorted(key for key in one.keys() | other.keys() if one.get(key) != other.get(key))
