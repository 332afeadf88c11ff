"""Reads an image from the archive that an engine exports, which is what ``docker save`` writes.

All engines list the image's files in ``manifest.json``. Engines with containerd's image store can
hold an image for several platforms, and only ``index.json`` lists all of those (OCI image layout).
`stack.features.registry.export` sends the files to the cluster.
"""

import json
import re
import tarfile
from collections.abc import Iterator
from typing import IO, Final, NamedTuple

from stack.engine.payloads import Json

_FILE_LIST: Final = "manifest.json"
_INDEX: Final = "index.json"
_BLOB_NAME: Final = re.compile(r"blobs/sha256/([0-9a-f]{64})")


class ImageFiles(NamedTuple):
    """The files of an image for one platform, by their names in the archive."""

    config: str
    layers: tuple[str, ...]  # the lowest first


class ImageArchive:
    """An archive of one image. Its methods raise `KeyError` or `ValueError` for other content."""

    def __init__(self, archive: tarfile.TarFile) -> None:
        self._archive = archive
        self._names = set(archive.getnames())

    def platform_images(self) -> list[ImageFiles]:
        """Return the image's files, for each platform that the archive has completely."""
        indexed = []
        if _INDEX in self._names:
            indexed = list(dict.fromkeys(self._images_below(self._read_json(_INDEX))))
        if len(indexed) > 1 or _FILE_LIST not in self._names:
            return indexed
        # Docker 25.0.0 lists the layers in the right order only here.
        with self.open(_FILE_LIST) as file:
            (listed,) = json.load(file)
        return [ImageFiles(listed["Config"], tuple(listed["Layers"] or ()))]

    def open(self, name: str) -> IO[bytes]:
        """Open a file of the archive; a layer that occurs twice may be a link to the first."""
        file = self._archive.extractfile(name)
        if file is None:
            raise ValueError(f"{name} is not a file")
        return file

    def real_name(self, name: str) -> str:
        """Return the name of a file, or of the file to which a link leads."""
        with self.open(name) as file:
            return file.name

    def _images_below(self, index: Json) -> Iterator[ImageFiles]:
        """Yield the images of an index, without attestations and those that were never pulled."""
        for part in index.get("manifests") or ():
            is_attestation = (part.get("platform") or {}).get("architecture") == "unknown"
            if is_attestation or _file_of(part) not in self._names:
                continue
            manifest = self._read_json(_file_of(part))
            if "manifests" in manifest:
                yield from self._images_below(manifest)
                continue
            layers = tuple(_file_of(layer) for layer in manifest.get("layers") or ())
            files = ImageFiles(_file_of(manifest["config"]), layers)
            if self._names.issuperset((files.config, *files.layers)):
                yield files

    def _read_json(self, name: str) -> Json:
        with self.open(name) as file:
            content: Json = json.load(file)
        return content


def digest_in(name: str) -> str:
    """Return the digest of a file that the OCI image layout names after it, "" for another file."""
    found = _BLOB_NAME.fullmatch(name)
    return f"sha256:{found[1]}" if found else ""


def _file_of(descriptor: Json) -> str:
    algorithm, _, checksum = descriptor["digest"].partition(":")
    return f"blobs/{algorithm}/{checksum}"
