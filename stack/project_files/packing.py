"""Cuts the files of a large path into the packs that `stack.engine_api.packs` describes.

A pack is an encrypted blob with the contents of some files, and the listing names all files and
packs. Where a pack ends depends on the names of files, and a large file has packs of its own. So a
small edit changes only one pack, and those parts of the listing that name it.

At most one pack is in memory at a time, and none is made whose digest and key are in the
`digest_cache`. The packs that the managers lack are made again from the files when they are sent.
"""

import hashlib
import posixpath
import re
import zlib
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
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
from stack.engine_api.project_files import Archive, Entry, pack_archive, shown_path, size_of
from stack.errors import StackError
from stack.project_files.content import Blob, Packed, Piece
from stack.project_files.digest_cache import Shelf

_FILES_IN_A_PACK: Final = 256  # on average, unless it is full before
_LARGE_FILE_BYTES: Final = PACK_BYTES // 2
_RARE_DIGEST: Final = re.compile(rb"\xc4\x20\x00[\x00-\x1f]")
"""Matches one in 2,048 SHA-256 digests, as MessagePack writes them."""

_MIN_PART_BYTES: Final = 64 << 10  # of a listing; a node fetches each part with a request
_CONFIG: Final = b"{}"
_OCI: Final = "application/vnd.oci."


def packed(stack: str, local: str, archive: Archive, known: Shelf) -> Packed:
    """Return the secret and the blobs for an archive of the path `local`; this only reads files.

    `known` has the packs that were made for this stack before, and gets the new ones.

    Raises:
        StackError: a file is no longer as its entry says, or the names take too much room.
    """
    shown = shown_path(archive.entries[0].top)
    files = sorted((one for one in archive.entries if one.stored), key=attrgetter("path"))
    packs: list[Pack] = []
    blobs = [_plain_blob(_CONFIG)]
    for group in _groups(files):
        cut = _cut(local, group)
        name = hashlib.sha256(msgspec.msgpack.encode([one.stored for one in group])).digest()
        described = known.get(name)
        if described is None:
            described = msgspec.msgpack.encode(_packs_of(stack, group, cut, shown))
            known.put(name, described)
        of_group = msgspec.msgpack.decode(described, type=list[Pack])
        packs += of_group
        for pack, pieces in zip(of_group, cut, strict=True):
            size_bytes = pack.size_bytes + TAG_BYTES
            blobs.append(Blob(pack.digest, size_bytes, pieces=pieces, key=pack.key))
    listing = msgspec.msgpack.encode(Listing(pack_archive(archive), tuple(packs)))
    _check_size(listing, shown)
    of_listing: list[Pack] = []
    for part in _parts_of_listing(listing):
        name = b"listing " + hashlib.sha256(part).digest()
        key = known.get(name)
        if key is None:
            key = _key_of(stack, part)
            known.put(name, key)
        blobs.append(_plain_blob(_encrypted(key, part)))
        of_listing.append(Pack(blobs[-1].digest, key, len(part)))
    manifest = _plain_blob(_manifest(blobs[0], blobs[1:]))
    return Packed(
        archive=pack_archive(Archive(packs=msgspec.msgpack.encode(of_listing))),
        labels={PACKS_LABEL: manifest.digest},
        shown=shown,
        blobs=(*blobs, manifest),
    )


def stand_in(archive: Archive) -> bytes:
    """Return a content for the secret of a large path that is only shown or checked.

    It differs for different archives, as that of `packed` does, but no file is read for it.

    Raises:
        StackError: the names take too much room.
    """
    listed = pack_archive(archive)
    _check_size(listed, shown_path(archive.entries[0].top))
    return pack_archive(Archive(packs=hashlib.sha256(listed).digest()))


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


def _groups(files: Iterable[Entry]) -> Iterator[list[Entry]]:
    """Yield the small files that share a pack, and each large file alone; empty ones need none."""
    group: list[Entry] = []
    room_bytes = PACK_BYTES
    for file in files:
        size = size_of(file)
        is_large = size >= _LARGE_FILE_BYTES
        is_first = zlib.crc32(file.path.encode()) % _FILES_IN_A_PACK == 0
        begins_a_pack = is_first or is_large or size > room_bytes
        if group and begins_a_pack:
            yield group
            group = []
            room_bytes = PACK_BYTES
        if is_large:
            yield [file]
        elif size:
            group.append(file)
            room_bytes -= size
    if group:
        yield group


def _cut(local: str, group: Sequence[Entry]) -> list[tuple[Piece, ...]]:
    """Return the pieces of files that make up each pack of a group."""
    inside = posixpath.join(local, "")
    whole = [Piece(inside + one.path if one.path else local, 0, size_of(one)) for one in group]
    if len(whole) > 1:
        return [tuple(whole)]
    [file] = whole
    starts = range(0, file.size_bytes, PACK_BYTES)
    return [(Piece(file.place, at, min(PACK_BYTES, file.size_bytes - at)),) for at in starts]


def _packs_of(
    stack: str, group: Sequence[Entry], cut: Iterable[Sequence[Piece]], shown: str
) -> list[Pack]:
    """Read and encrypt the files of a group, and raise if one is not as its entry says."""
    check = _Check(group, shown)
    packs = []
    for pieces in cut:
        content = _read(pieces, shown)
        check.add(content)
        key = _key_of(stack, content)
        packs.append(Pack(_digest(_encrypted(key, content)), key, len(content)))
    return packs


def _check_size(listing: bytes, shown: str) -> None:
    if len(listing) > MOST_LISTING_BYTES:
        raise StackError(
            f"{shown}: the list of its files has more than {MOST_LISTING_BYTES >> 20} MiB: "
            "mount only the parts that are needed"
        )


def _parts_of_listing(listing: bytes) -> Iterator[bytes]:
    """Cut a listing at places that its content chooses, so that an edit moves no other cut."""
    start = 0
    while start < len(listing):
        found = _RARE_DIGEST.search(listing, start + _MIN_PART_BYTES, start + PACK_BYTES)
        end = found.start() if found else start + PACK_BYTES
        yield listing[start:end]
        start = end


def _read(pieces: Iterable[Piece], shown: str) -> bytes:
    contents = []
    for piece in pieces:
        try:
            with open(piece.place, "rb") as file:  # noqa: PTH123 (pathlib is slow for many files)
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
        self._files = list(reversed(files))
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


def _key_of(stack: str, content: bytes) -> bytes:
    """Derive the key of a pack from its content, slowly on purpose, so that guessing is slow."""
    return bytes.fromhex(content_digest(hashlib.sha256(content).digest(), f"{stack} pack", ""))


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
