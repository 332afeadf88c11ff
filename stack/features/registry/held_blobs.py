"""Holds the blobs of a push back, so that an engine does not wait for the cluster at each blob.

Small blobs are held until `stack.features.registry.push` sends those of all images together. Large
ones are passed on at once, unless `rebuilds` may yet find that the running image stays.
"""

import shutil
import tempfile
from pathlib import Path
from typing import IO, BinaryIO, Final
from urllib.parse import quote

from stack.errors import StackError, reason_of
from stack.features.registry.blob_sender import CHUNK_BYTES, BlobSender

_MAX_SMALL_BYTES: Final = 4 * CHUNK_BYTES
"""The small blobs of all images are in memory together when they are sent."""


class HeldBlobs:
    """A target that passes blobs on to a sender, or keeps them in temporary files for a while."""

    def __init__(self, sender: BlobSender) -> None:
        self._sender = sender
        self._directory = tempfile.TemporaryDirectory(prefix="stack-held-")
        self._sizes: dict[str, int] = {}  # of the held blobs
        self._of_image: list[str] = []  # the blobs that the present image has brought
        self._holds_large = False
        self._is_rest_new = False

    def begin_image(self, *, holds_large: bool, is_rest_new: bool) -> None:
        """Take the blobs of the next image, until `end_image` or `discard_image` is called.

        With `is_rest_new`, a blob that the sender has not asked about counts as missing. If that is
        wrong, the blob is copied from the engine in vain, and the sender finds out.
        """
        self._of_image = []
        self._holds_large = holds_large
        self._is_rest_new = is_rest_new

    def size_of(self, digest: str) -> int | None:
        """Return the size of a blob that is held or that the cluster has, None for any other."""
        if digest in self._sizes:
            return self._sizes[digest]
        if self._is_rest_new and not self._sender.has_asked(digest):
            return None
        return self._sender.size_of(digest)

    def send(self, digest: str, size: int, content: BinaryIO) -> None:
        """Hold a blob, or pass it on.

        Raises:
            StackError: it cannot be sent, or the temporary directory is full.
        """
        if digest in self._sizes:
            return
        self._of_image.append(digest)
        if not self._holds_large and not _is_small(size, sum(self._sizes.copy().values())):
            self._sender.send(digest, size, content)
            return
        content.seek(0)
        try:
            with self._path(digest).open("wb") as file:
                shutil.copyfileobj(content, file)
        except OSError as error:
            raise StackError(
                f"{tempfile.gettempdir()}: {reason_of(error)}: new layers are copied there first, "
                "so make room or name another directory in TMPDIR"
            ) from None
        self._sizes[digest] = size

    def open(self, digest: str) -> IO[bytes] | None:
        """Open a blob; None if it is not held."""
        return self._path(digest).open("rb") if digest in self._sizes else None

    def end_image(self) -> list[str]:
        """Send the large blobs, and return all that the image has brought; raises as `send`."""
        small_bytes = 0
        for digest, size in list(self._sizes.items()):
            if _is_small(size, small_bytes):
                small_bytes += size
                continue
            with self._path(digest).open("rb") as content:
                self._sender.send(digest, size, content)
            self._drop(digest)
        return self._of_image

    def discard_image(self) -> None:
        """Discard the blobs that the present image has brought."""
        for digest in self._sizes.keys() & self._of_image:
            self._drop(digest)

    def small_blobs(self) -> dict[str, bytes]:
        """Return the blobs that are held after the end of an image, by digest."""
        return {digest: self._path(digest).read_bytes() for digest in self._sizes}

    def close(self) -> None:
        """Discard all blobs."""
        self._directory.cleanup()

    def _drop(self, digest: str) -> None:
        self._path(digest).unlink()
        del self._sizes[digest]

    def _path(self, digest: str) -> Path:
        return Path(self._directory.name, quote(digest, safe=""))


def _is_small(size: int, held_bytes: int) -> bool:
    """Whether a blob may wait for the end of the push, beside others of `held_bytes`."""
    return size <= CHUNK_BYTES and held_bytes + size <= _MAX_SMALL_BYTES
