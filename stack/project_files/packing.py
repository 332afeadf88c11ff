"""Cuts the files of a large path into the packs that `stack.engine_api.packs` describes.

A pack is an encrypted blob with the contents of some files, and the listing names all files and
packs. Where a pack ends depends on the names of files, and a large file has packs of its own. So a
small edit changes only one pack and the listing.

At most one pack is in memory at a time. The packs that the managers lack are made again from the
files when they are sent.
"""

import hashlib
import posixpath
import zlib
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec
lazy from cryptography.hazmat.primitives.ciphers.aead import AESGCM  # slow to import

from stack.engine_api.content_digest import content_digest
from stack.engine_api.packs import (
    MOST_LISTING_BYTES,
    NONCE,
    PACK_BYTES,
    PACKS_LABEL,
    TAG_BYTES,
    Listing,
    Pack,
)
from stack.engine_api.project_files import Archive, Entry, Overwrite, pack_archive, shown_path
from stack.errors import StackError
from stack.project_files.content import Blob, Packed, Piece

_FILES_IN_A_PACK: Final = 256  # on average, unless it is full before
_LARGE_FILE_BYTES: Final = PACK_BYTES // 2
_CONFIG: Final = b"{}"
_OCI: Final = "application/vnd.oci."


def packed(
    stack: str,
    local: str,
    entries: Sequence[Entry],
    parts: tuple[str, ...] = (),
    overwrite: Overwrite | None = None,
) -> Packed:
    """Return the secret and the blobs for entries of the path `local`; this only reads files.

    Raises:
        StackError: a file is no longer as its entry says, or the names take too much room.
    """
    shown = shown_path(entries[0].top)
    files = sorted((one for one in entries if one.stored), key=lambda one: one.path)
    packs: list[Pack] = []
    blobs = [_plain_blob(_CONFIG)]
    check = _Check(files, shown)
    for pieces in _cut(local, files):
        content = _read(pieces, shown)
        check.add(content)
        pack, _ = _sealed(stack, content)
        packs.append(pack)
        blobs.append(Blob(pack.digest, len(content) + TAG_BYTES, pieces=pieces, key=pack.key))
    archive = pack_archive(Archive(entries=tuple(entries), parts=parts, overwrite=overwrite))
    listing = msgspec.msgpack.encode(Listing(archive, tuple(packs)))
    if len(listing) > MOST_LISTING_BYTES:
        raise StackError(
            f"{shown}: the list of its files has more than {MOST_LISTING_BYTES >> 20} MiB: "
            "mount only the parts that are needed"
        )
    of_listing: list[Pack] = []
    for start in range(0, len(listing), PACK_BYTES):
        pack, sealed = _sealed(stack, listing[start : start + PACK_BYTES])
        of_listing.append(pack)
        blobs.append(_plain_blob(sealed))
    manifest = _plain_blob(_manifest(blobs[0], blobs[1:]))
    return Packed(
        archive=pack_archive(Archive(packs=msgspec.msgpack.encode(of_listing))),
        labels={PACKS_LABEL: manifest.digest},
        shown=shown,
        blobs=(*blobs, manifest),
    )


def content_of(blob: Blob, shown: str) -> bytes:
    """Return the bytes of a blob; `shown` names its path in an error.

    Raises:
        StackError: its files have changed since they were packed.
    """
    if not blob.pieces:
        return blob.content
    content = _encrypted(blob.key, _read(blob.pieces, shown))
    if _digest(content) != blob.digest:  # no second content under this key may leave the machine
        raise _changed_error(shown)
    return content


def _cut(local: str, files: Iterable[Entry]) -> Iterator[tuple[Piece, ...]]:
    """Yield the pieces of files that make up each pack."""
    pieces: list[Piece] = []
    room_bytes = PACK_BYTES
    for file in files:
        assert file.stored is not None
        size = file.stored.size_bytes
        place = posixpath.join(local, file.path) if file.path else local
        is_large = size >= _LARGE_FILE_BYTES
        is_first = zlib.crc32(file.path.encode()) % _FILES_IN_A_PACK == 0
        begins_a_pack = is_first or is_large or size > room_bytes
        if pieces and begins_a_pack:
            yield tuple(pieces)
            pieces = []
            room_bytes = PACK_BYTES
        if is_large:
            for start in range(0, size, PACK_BYTES):
                yield (Piece(place, start, min(PACK_BYTES, size - start)),)
        elif size:
            pieces.append(Piece(place, 0, size))
            room_bytes -= size
    if pieces:
        yield tuple(pieces)


def _read(pieces: Iterable[Piece], shown: str) -> bytes:
    contents = []
    for piece in pieces:
        try:
            with Path(piece.place).open("rb") as file:
                file.seek(piece.start)
                contents.append(file.read(piece.size_bytes))
        except OSError as error:
            raise _changed_error(shown) from error
        if len(contents[-1]) != piece.size_bytes:
            raise _changed_error(shown)
    return b"".join(contents)


class _Check:
    """Compares the contents of packs, in their order, with the digests in the entries."""

    def __init__(self, files: Sequence[Entry], shown: str) -> None:
        self._files = [one for one in reversed(files) if one.stored and one.stored.size_bytes]
        self._shown = shown
        self._digest = hashlib.sha256()
        self._read_bytes = 0

    def add(self, content: bytes) -> None:
        """Take the content of the next pack, and raise if a file that ends in it has changed."""
        rest = memoryview(content)
        while rest:
            file = self._files[-1]
            assert file.stored is not None
            part = rest[: file.stored.size_bytes - self._read_bytes]
            rest = rest[len(part) :]
            self._digest.update(part)
            self._read_bytes += len(part)
            if self._read_bytes < file.stored.size_bytes:
                return
            if self._digest.digest() != file.stored.sha256:
                raise _changed_error(posixpath.join(self._shown, file.path).rstrip("/"))
            self._files.pop()
            self._digest = hashlib.sha256()
            self._read_bytes = 0


def _sealed(stack: str, content: bytes) -> tuple[Pack, bytes]:
    """Encrypt a content, and return its description as a pack with the encrypted bytes.

    The key is derived from the content, slowly on purpose, so that guessing the content is slow.
    """
    key = bytes.fromhex(content_digest(hashlib.sha256(content).digest(), f"{stack} pack", ""))
    sealed = _encrypted(key, content)
    return Pack(_digest(sealed), key, len(content)), sealed


def _encrypted(key: bytes, content: bytes) -> bytes:
    return AESGCM(key).encrypt(NONCE, content, None)


def _manifest(config: Blob, layers: Iterable[Blob]) -> bytes:
    def described(blob: Blob, kind: str) -> dict[str, object]:
        return {"mediaType": kind, "digest": blob.digest, "size": blob.size_bytes}

    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{_OCI}image.manifest.v1+json",
        "artifactType": "application/vnd.stackyard.project-files.v1",
        "config": described(config, f"{_OCI}empty.v1+json"),
        "layers": [described(one, "application/octet-stream") for one in layers],
    }
    return msgspec.json.encode(manifest)


def _plain_blob(content: bytes) -> Blob:
    return Blob(_digest(content), len(content), content)


def _digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def _changed_error(shown: str) -> StackError:
    return StackError(
        f"{shown} has changed while it was read: run the command again when nothing writes to it"
    )
