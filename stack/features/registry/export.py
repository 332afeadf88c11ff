"""Sends an image to the cluster from an engine that cannot push it to this machine.

Such an engine runs in a virtual machine, in a network namespace of its own, or on another host. It
exports the whole image through its API (`stack.features.registry.image_archive`). This module makes
blobs and a manifest of that, and sends the blobs that the cluster lacks.
"""

import hashlib
import json
import tarfile
import tempfile
import zlib
from collections.abc import Iterator
from io import BytesIO
from typing import IO, Final

from stack.engine.local_engine import LocalEngine
from stack.engine.payloads import Json
from stack.errors import StackError, reason_of
from stack.features.registry.image_archive import ImageArchive, ImageFiles
from stack.features.registry.relay import Target, digest_of

_COMPRESSION_LEVEL: Final = 1
"""The fastest level, as each push compresses every layer to learn its digest.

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


def send_exported(engine: LocalEngine, image: str, target: Target) -> bytes:
    """Export an image, and send what `target` lacks of it; returns the image's manifest.

    Raises:
        StackError: the engine or the target refuses, or the temporary directory is full.
    """
    try:
        with tempfile.TemporaryFile(prefix="stack-export-") as file:
            file.writelines(engine.export(image))
            file.seek(0)
            with tarfile.open(fileobj=file, mode="r:") as archive:
                return send_archive(ImageArchive(archive), target)
    except OSError as error:
        raise StackError(
            f"cannot push {image}: {tempfile.gettempdir()}: {reason_of(error)}: the image is "
            "copied there first, so make room or name another directory in TMPDIR"
        ) from None
    except (tarfile.TarError, KeyError, ValueError, TypeError) as error:
        raise StackError(
            f"cannot push {image}: the engine at {engine.endpoint.url} exported an incomplete "
            f"image ({error}): pull or build it again"
        ) from None


def send_archive(archive: ImageArchive, target: Target) -> bytes:
    """Send what `target` lacks of an archive's image; returns its manifest, or its index.

    The same image always gets the same digest.
    """
    images = archive.platform_images()
    if not images:
        raise ValueError("it has no platform with all layers")
    manifests = [_send_platform_image(archive, files, target) for files in images]
    if len(manifests) == 1:
        return manifests[0]
    parts = []
    for files, manifest in zip(images, manifests, strict=True):
        part = _descriptor(f"{_OCI}.manifest.v1+json", digest_of(manifest), len(manifest))
        parts.append({**part, "platform": _platform_of(archive, files)})
    return _send_manifest(f"{_OCI}.index.v1+json", {"manifests": parts}, target)


def _send_platform_image(archive: ImageArchive, files: ImageFiles, target: Target) -> bytes:
    """Send the layers and the configuration, and then their manifest, which is returned."""
    layers = []
    for name in files.layers:
        with archive.open(name) as layer:
            layers.append(_send_layer(layer, target))
    with archive.open(files.config) as file:
        config = _send_blob(f"{_OCI}.config.v1+json", _chunks(file), target)
    return _send_manifest(f"{_OCI}.manifest.v1+json", {"config": config, "layers": layers}, target)


def _send_layer(layer: IO[bytes], target: Target) -> Json:
    beginning = layer.read(max(map(len, _COMPRESSED_LAYERS)))
    layer.seek(0)
    for magic, media_type in _COMPRESSED_LAYERS.items():
        if beginning.startswith(magic):
            return _send_blob(media_type, _chunks(layer), target)
    return _send_blob(_GZIP_LAYER, _compressed(_chunks(layer)), target)


def _send_blob(media_type: str, chunks: Iterator[bytes], target: Target) -> Json:
    """Send a blob unless the target has it; returns its descriptor for a manifest."""
    checksum = hashlib.sha256()
    with tempfile.TemporaryFile(prefix="stack-export-") as file:
        for chunk in chunks:
            checksum.update(chunk)
            file.write(chunk)
        size = file.tell()
        digest = f"sha256:{checksum.hexdigest()}"
        if target.size_of(digest) is None:
            target.send(digest, size, file)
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


def _chunks(file: IO[bytes]) -> Iterator[bytes]:
    while chunk := file.read(_CHUNK_BYTES):
        yield chunk


def _compressed(chunks: Iterator[bytes]) -> Iterator[bytes]:
    compressor = zlib.compressobj(_COMPRESSION_LEVEL, wbits=_GZIP_FORMAT)
    for chunk in chunks:
        yield compressor.compress(chunk)
    yield compressor.flush()
