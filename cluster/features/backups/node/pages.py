"""Describes the files of a volume in pages, which are the unit that backups share.

An *entry* has one name of a volume with its attributes, and the checksum of its content. The
entries stand in the order of a walk, and are cut into *pages* at names that a hash chooses. So a
new file changes only its own page and that of its directory, however large that directory is. The
*contents list* of a backup is the digests of its pages, one after the other.

`page_listing` makes pages from a directory, `page_store` keeps them, and `page_trees` makes a
directory from them. Pages come from other nodes, so an `Entry` checks itself.
"""

import errno
import hashlib
import stat
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Final

import msgspec

from cluster.features.backups.node.large_files import LargeFile, is_file_name
from cluster.features.backups.node.segments import LARGE_BYTES, content_digest
from cluster.features.volumes.node.files import is_left_out_kind
from cluster.model.volumes.volume import BLOCKWISE, PAGED

TOP: Final = b"."
"""The name of the volume's own directory."""

DIGEST_BYTES: Final = 32

_MEAN_ENTRIES: Final = 64
"""A changed page costs a hard link for each of its files, and an unchanged one only its digest."""

_MAX_ENTRIES: Final = 512  # a container may choose names at which no page begins
_RECORD_DIGEST_CHARACTERS: Final = 64
_Id = Annotated[int, msgspec.Meta(ge=0, lt=2**32)]


class Entry(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """One name of a volume."""

    name: bytes  # `TOP`, or it begins with "./"
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o177777)]  # with the kind of file
    uid: _Id
    gid: _Id
    mtime_ns: int
    attributes: list[tuple[bytes, bytes]]  # the extended ones, which include ACLs
    size: Annotated[int, msgspec.Meta(ge=0)] = 0  # of a regular file
    content: bytes = b""  # the checksum of a regular file, or the target of a symbolic link
    device: _Id = 0
    first: bytes = b""  # the first name of the file, if this is a further one; it has no content

    def __post_init__(self) -> None:
        is_top = self.name == TOP and stat.S_ISDIR(self.mode)
        if not (is_top or is_file_name(self.name)) or (self.first and not is_file_name(self.first)):
            raise ValueError("a name does not lead to a file of the volume")
        if any(b"\0" in key for key, _ in self.attributes):
            raise ValueError("an extended attribute has an invalid name")
        if is_left_out_kind(self.mode, self.device):
            raise ValueError("backups hold no such device")
        if stat.S_ISLNK(self.mode) and b"\0" in self.content:
            raise ValueError("a link has an invalid target")

    @property
    def is_large(self) -> bool:
        """Whether this is a name of a file that is stored block by block (`large_files`)."""
        return stat.S_ISREG(self.mode) and self.size >= LARGE_BYTES

    @property
    def has_data(self) -> bool:
        """Whether the content of a file is stored with this entry's page."""
        return stat.S_ISREG(self.mode) and 0 < self.size < LARGE_BYTES and not self.first


_DECODER: Final = msgspec.msgpack.Decoder(list[Entry])


def split[T](items: Iterable[T], name_of: Callable[[T], bytes]) -> Iterator[list[T]]:
    """Cut what stands for the entries of a volume into pages."""
    page: list[T] = []
    for item in items:
        begins_page = not zlib.crc32(name_of(item)) % _MEAN_ENTRIES
        if page and (begins_page or len(page) == _MAX_ENTRIES):
            yield page
            page = []
        page.append(item)
    if page:
        yield page


def place_of(entry: Entry) -> bytes:
    """Return a key by which entries are in order: a directory is followed by all that it has."""
    return entry.name.replace(b"/", b"\0")


def encode(entries: list[Entry]) -> bytes:
    """Return a page as it is stored and sent."""
    return msgspec.msgpack.encode(entries)


def decode(page: bytes, digest: bytes) -> list[Entry]:
    """Return the entries of a page.

    Raises:
        OSError: it does not have this digest, or is no page.
    """
    if digest_of(page) != digest:
        raise OSError(errno.EBADMSG, "a page of the backup differs from its checksum")
    try:
        return _DECODER.decode(page)
    except msgspec.DecodeError as error:
        raise OSError(errno.EBADMSG, f"a page of the backup is invalid: {error}") from None


def digest_of(data: bytes) -> bytes:
    """Return the digest of a page, or of a contents list."""
    return hashlib.sha256(data).digest()


def digests_in(contents: bytes) -> list[bytes]:
    """Return the digests of the pages in a contents list."""
    ends = range(DIGEST_BYTES, len(contents) + 1, DIGEST_BYTES)
    return [contents[end - DIGEST_BYTES : end] for end in ends]


def record_digest(contents: bytes, *, has_large_files: bool) -> str:
    """Return the `VolumeBackup.digest` of a backup with this contents list."""
    prefix = PAGED + BLOCKWISE if has_large_files else PAGED
    return (prefix + digest_of(contents).hex())[:_RECORD_DIGEST_CHARACTERS]


def digest_of_entries(entries: Iterable[Entry]) -> str:
    """Return the `record_digest` of a backup that has these entries."""
    contents = bytearray()
    has_large_files = False
    for page in split(entries, lambda entry: entry.name):
        contents += digest_of(encode(page))
        has_large_files |= any(entry.is_large for entry in page)
    return record_digest(bytes(contents), has_large_files=has_large_files)


def entries_of_large(file: LargeFile) -> Iterator[Entry]:
    """Yield the entries that the names of a large file have in the pages."""
    first, *others = file.names
    attributes = sorted(file.attributes)
    facts = (stat.S_IFREG | file.mode, file.uid, file.gid, file.mtime_ns, attributes, file.size)
    yield Entry(first, *facts, content=content_digest(file.segments))
    for name in others:
        yield Entry(name, *facts, first=first)
