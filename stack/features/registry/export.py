"""Sends an image to the cluster from an engine that cannot push it to this machine.

Such an engine runs in a virtual machine, in a network namespace of its own, or on another host. It
exports the whole image through its API (`stack.features.registry.image_archive`). This module makes
blobs and a manifest of that, and sends the blobs that the cluster lacks.

A layer that the cluster has is passed over as the archive arrives, so it is not stored, hashed or
compressed. A compressed layer has its digest in its name, and `known_layers` has that of others.
"""

import hashlib
import json
import tarfile
import tempfile
import zlib
from collections.abc import Callable, Iterator, Mapping
from io import BufferedReader, BytesIO
from itertools import zip_longest
from typing import IO, BinaryIO, Final, NamedTuple, cast

from stack.engine.local_engine import LocalEngine
from stack.engine.payloads import Json
from stack.errors import StackError, reason_of
from stack.features.registry.image_archive import ImageArchive, ImageFiles, digest_in
from stack.features.registry.known_layers import CompressedLayer, KnownLayers
from stack.features.registry.relay import Target, digest_of

_COMPRESSION_LEVEL: Final = 1
"""The fastest level, as a machine's first push compresses every layer to learn its digest.

Another level would give all layers other digests, so that they would be sent once more.
"""

_GZIP_FORMAT: Final = 16 + zlib.MAX_WBITS  # zlib's header for gzip has no name and no time
_CHUNK_BYTES: Final = 1024 * 1024
_OCI: Final = "application/vnd.oci.image"
_GZIP_LAYER: Final = f"{_OCI}.layer.v1.tar+gzip"
_COMPRESSED_LAYERS: Final = {
    b"\x1f\x8b\x08": _GZIP_LAYER,
    b"\x28\xb5\x2f\xfd": f"{_OCI}.layer.v1.tar+zstd",
}
"""The media types of layers that are compressed already, by their first bytes."""


class _Layer(NamedTuple):
    """A layer that the target has; `diff_id` is "" for one that the engine has compressed."""

    descriptor: Json
    diff_id: str


class _NameReused(Exception):
    """A remembered layer's name stands for other content in this archive."""


class _Arriving:
    """The chunks of an export as a file for `tarfile`, which takes any number of bytes a read."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks

    def read(self, _size: int) -> bytes:
        return next(self._chunks, b"")


def send_exported(engine: LocalEngine, image: str, target: Target, known: KnownLayers) -> bytes:
    """Export an image, and send what `target` lacks of it; returns the image's manifest.

    The same image always gets the same digest.

    Raises:
        StackError: the engine or the target refuses, or the temporary directory is full.
    """
    try:
        try:
            return _send_export(engine.export(image), target, known, known.compressed)
        except _NameReused:  # no format promises that a name is derived from the content
            return _send_export(engine.export(image), target, known, lambda _: None)
    except OSError as error:
        raise StackError(
            f"cannot push {image}: {tempfile.gettempdir()}: {reason_of(error)}: new layers are "
            "copied there first, so make room or name another directory in TMPDIR"
        ) from None
    except (tarfile.TarError, KeyError, ValueError, TypeError) as error:
        raise StackError(
            f"cannot push {image}: the engine at {engine.endpoint.url} exported an incomplete "
            f"image ({error}): pull or build it again"
        ) from None


def _send_export(
    chunks: Iterator[bytes],
    target: Target,
    known: KnownLayers,
    recall: Callable[[str], CompressedLayer | None],
) -> bytes:
    """Send what `target` lacks of an archive's image; returns its manifest, or its index."""
    with tempfile.TemporaryFile(prefix="stack-export-") as file:
        passed = _copy_needed(chunks, file, target, recall)
        file.seek(0)
        with tarfile.open(fileobj=file, mode="r:") as opened:
            archive = ImageArchive(opened)
            images = archive.platform_images()
            if not images:
                raise ValueError("it has no platform with all layers")
            for files in images:
                _check_remembered(archive, files, passed)
            manifests = [_send_image(archive, files, passed, target, known) for files in images]
            platforms = [_platform_of(archive, files) for files in images]
    if len(manifests) == 1:
        return manifests[0]
    parts = []
    for platform, manifest in zip(platforms, manifests, strict=True):
        part = _descriptor(f"{_OCI}.manifest.v1+json", digest_of(manifest), len(manifest))
        parts.append({**part, "platform": platform})
    return _send_manifest(f"{_OCI}.index.v1+json", {"manifests": parts}, target)


def _copy_needed(
    chunks: Iterator[bytes],
    file: IO[bytes],
    target: Target,
    recall: Callable[[str], CompressedLayer | None],
) -> dict[str, _Layer]:
    """Copy an archive, but leave the layers empty that `target` has; returns these by name."""
    passed = {}
    arriving = cast("IO[bytes]", _Arriving(chunks))
    with (
        tarfile.open(fileobj=arriving, mode="r|", bufsize=_CHUNK_BYTES) as whole,
        tarfile.open(fileobj=file, mode="w") as copy,
    ):
        for member in whole:
            content = cast("BufferedReader", whole.extractfile(member)) if member.isreg() else None
            layer = _present_layer(member.name, content, target, recall) if content else None
            if layer is None:
                copy.addfile(member, content)
            else:
                passed[member.name] = layer
                copy.addfile(tarfile.TarInfo(member.name))
    for _ in chunks:  # an export that the engine breaks off fails only at its end
        pass
    return passed


def _present_layer(
    name: str,
    content: BufferedReader,
    target: Target,
    recall: Callable[[str], CompressedLayer | None],
) -> _Layer | None:
    """Return a file of an arriving archive as a layer that `target` has, or else None."""
    media_type = _compressed_type(content.peek())
    digest = digest_in(name) if media_type else ""
    diff_id = ""
    remembered = None if media_type else recall(name)
    if remembered is not None:
        digest = remembered.digest
        diff_id = remembered.diff_id
    size = target.size_of(digest) if digest else None
    if size is None:
        return None
    return _Layer(_descriptor(media_type or _GZIP_LAYER, digest, size), diff_id)


def _compressed_type(beginning: bytes) -> str:
    """Return the media type of a layer that begins so, "" if it is not compressed."""
    kinds = (kind for magic, kind in _COMPRESSED_LAYERS.items() if beginning.startswith(magic))
    return next(kinds, "")


def _check_remembered(
    archive: ImageArchive, files: ImageFiles, passed: Mapping[str, _Layer]
) -> None:
    """Raise `_NameReused` unless the remembered layers are those that the configuration lists."""
    with archive.open(files.config) as file:
        diff_ids = (json.load(file).get("rootfs") or {}).get("diff_ids") or ()
    for name, listed in zip_longest(files.layers, diff_ids):
        layer = passed.get(archive.real_name(name)) if name else None
        if layer is not None and layer.diff_id not in {"", listed}:
            raise _NameReused


def _send_image(
    archive: ImageArchive,
    files: ImageFiles,
    passed: Mapping[str, _Layer],
    target: Target,
    known: KnownLayers,
) -> bytes:
    """Send the layers and the configuration, and then their manifest, which is returned."""
    layers = []
    for name in map(archive.real_name, files.layers):
        if name in passed:
            descriptor, diff_id = passed[name]
        else:
            with archive.open(name) as layer:
                descriptor, diff_id = _send_layer(layer, target)
        if diff_id:
            known.note_compressed(name, CompressedLayer(diff_id, descriptor["digest"]))
        layers.append(descriptor)
    with archive.open(files.config) as file:
        config = _send_blob(f"{_OCI}.config.v1+json", file, target)
    return _send_manifest(f"{_OCI}.manifest.v1+json", {"config": config, "layers": layers}, target)


def _send_layer(layer: IO[bytes], target: Target) -> _Layer:
    """Send a layer unless the target has it, and compress it first if it is plain."""
    if media_type := _compressed_type(layer.read(max(map(len, _COMPRESSED_LAYERS)))):
        return _Layer(_send_blob(media_type, layer, target), "")
    layer.seek(0)
    checksum = hashlib.sha256()
    compressor = zlib.compressobj(_COMPRESSION_LEVEL, wbits=_GZIP_FORMAT)
    with tempfile.TemporaryFile(prefix="stack-export-") as file:
        while chunk := layer.read(_CHUNK_BYTES):
            checksum.update(chunk)
            file.write(compressor.compress(chunk))
        file.write(compressor.flush())
        return _Layer(_send_blob(_GZIP_LAYER, file, target), f"sha256:{checksum.hexdigest()}")


def _send_blob(media_type: str, file: IO[bytes], target: Target) -> Json:
    """Send a blob unless the target has it; returns its descriptor for a manifest."""
    file.seek(0)
    digest = f"sha256:{hashlib.file_digest(cast('BufferedReader', file), 'sha256').hexdigest()}"
    size = file.tell()
    if target.size_of(digest) is None:
        target.send(digest, size, cast("BinaryIO", file))
    return _descriptor(media_type, digest, size)


def _send_manifest(media_type: str, members: Json, target: Target) -> bytes:
    manifest = json.dumps({"schemaVersion": 2, "mediaType": media_type, **members}).encode()
    target.send(digest_of(manifest), len(manifest), BytesIO(manifest))
    return manifest


def _descriptor(media_type: str, digest: str, size: int) -> Json:
    return {"mediaType": media_type, "digest": digest, "size": size}


def _platform_of(archive: ImageArchive, files: ImageFiles) -> Json:
    with archive.open(files.config) as file:
        config = json.load(file)
    return {key: config[key] for key in ("architecture", "os", "variant") if config.get(key)}
