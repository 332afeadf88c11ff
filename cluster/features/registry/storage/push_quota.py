"""Limits how many images and bytes a deploy token may push, so that others find room.

`image_store` asks before it takes a blob or a name. Each manager counts for itself what was sent to
it since its start. A blob is "unnamed" until an image has it. If none does, it is removed after a
day.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from cluster.errors import PermissionDenied
from cluster.model.images.pushed_image import PushedImage
from stack.engine_api.wording import BINARY, format_size

MOST_IMAGES: Final = 10_000
"""The most images of one token. A name counts once for each content that it has had."""

MOST_RECORD_BYTES: Final = 16 << 20
"""The largest size of all records, those of removed images included. Managers send them in one
message, which has at most 64 MiB."""

MOST_BLOBS: Final = 2000
"""The most unnamed blobs of one token. An image has about ten, unnamed until its push ends."""

_TOKEN_PERCENT: Final = 75
"""One token may take so much of the room for images, so that an administrator can still push."""


class PushQuota:
    """What deploy tokens have on this manager's disk."""

    def __init__(self) -> None:
        self._unnamed: dict[str, dict[str, int]] = {}  # announced bytes by token and digest
        self._named: dict[str, int] = {}  # bytes by token

    def knows(self, token: str, digest: str, size_bytes: int) -> bool:
        """Whether a token has reserved a blob with this size."""
        return self._unnamed.get(token, {}).get(digest, -1) >= size_bytes

    def reserve(self, token: str, digest: str, size_bytes: int, limit_bytes: int) -> None:
        """Count a blob that a token begins to send; arguments and errors as for `check`."""
        self.check(token, digest, size_bytes, limit_bytes)
        self._unnamed.setdefault(token, {})[digest] = size_bytes

    def check(self, token: str, digest: str, size_bytes: int, limit_bytes: int) -> None:
        """Check that a token may send a blob.

        It announces a blob of `size_bytes`; all images together may take `limit_bytes`.

        Raises:
            PermissionDenied: the token has too many blobs, or would take too much.
        """
        unnamed = self._unnamed.get(token, {})
        others = [size for name, size in unnamed.items() if name != digest]
        if len(others) >= MOST_BLOBS:
            raise PermissionDenied(
                f"deploy token {token} has sent {len(others)} layers that belong to no image: "
                "finish the interrupted pushes, or wait a day until these layers are removed"
            )
        taken = sum(others) + self._named.get(token, 0)
        most = limit_bytes * _TOKEN_PERCENT // 100
        if taken + size_bytes > most:
            raise PermissionDenied(
                f"deploy token {token} has {format_size(taken)} of images and may have "
                f"{format_size(most)}, so there is no room for {format_size(size_bytes)}: ask an "
                "administrator to run `stack image prune`, or give the managers more disk space"
            )

    def name(self, token: str, digests: Collection[str]) -> None:
        """Count blobs as those of an image that a token has pushed, "" for an administrator."""
        sent = self._unnamed.get(token, {})
        self._named[token] = self._named.get(token, 0) + sum(
            sent.get(digest, 0) for digest in digests
        )
        self.release(digests)

    def release(self, digests: Iterable[str]) -> None:
        """Forget unnamed blobs that are gone, or that an image has now."""
        for digest in digests:
            for unnamed in self._unnamed.values():
                unnamed.pop(digest, None)

    def count(self, named: Mapping[str, int], present: Collection[str]) -> None:
        """Replace the counts by what a scan of the disk has found.

        `named` has the bytes of each token's images, and `present` the blobs that no image has.
        """
        self._named = dict(named)
        gone = {digest for unnamed in self._unnamed.values() for digest in unnamed}
        self.release(gone.difference(present))
        self._unnamed = {token: blobs for token, blobs in self._unnamed.items() if blobs}


def check_images(token: str, images: Collection[PushedImage], record_bytes: int) -> None:
    """Check that a token may push a further image.

    `record_bytes` is the size of all records, `images`.

    Raises:
        PermissionDenied: there are too many.
    """
    own = sum(image.token == token and image.is_kept for image in images)
    if own >= MOST_IMAGES:
        problem = f"deploy token {token} has {own} pushed images"
    elif record_bytes >= MOST_RECORD_BYTES:
        size = format_size(record_bytes, BINARY)
        problem = f"the list of all {len(images)} pushed images has {size}"
    else:
        return
    raise PermissionDenied(
        f"{problem}, which is the limit: unused images are removed a week after their last push, "
        "or when an administrator runs `stack image prune`"
    )
