"""Defines how a path that is too large for a secret is stored in the managers' image registry.

The contents of its files, joined in the order of the entries, are cut into packs. A `Listing` has
the entries and names those packs. It is cut into packs too, which the secret's `Archive.packs`
names. So all keys can only be reached through the secret.

Each pack is one blob, encrypted with AES-GCM. Its key is derived from its content and the stack's
name, so an unchanged project gives the same bytes, and no key ever encrypts two contents. One
manifest names all blobs, and managers keep it while a secret has its digest in `PACKS_LABEL`.
"""

import re
from collections.abc import Iterable
from typing import Annotated, Final

import msgspec

PACKS_LABEL: Final = "com.stackyard.packs"
"""On the secret of a large path: the digest of the manifest that names its packs."""

REPOSITORIES: Final = "project-files.invalid/"
"""Begins the names of such manifests among the pushed images; no registry can have this host."""

MOST_PATH_BYTES: Final = 1 << 30
MOST_PATH_ENTRIES: Final = 50_000
MOST_LISTING_BYTES: Final = 32 << 20
PACK_BYTES: Final = 4_000_000
"""The most that a pack holds. Its blob then fits into one request."""

TAG_BYTES: Final = 16
"""A blob is so much longer than the content of its pack."""
NONCE: Final = bytes(12)


class Pack(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A blob, with the key and the size of its content."""

    digest: Annotated[str, msgspec.Meta(pattern=r"\Asha256:[0-9a-f]{64}\Z")]
    key: Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
    size_bytes: Annotated[int, msgspec.Meta(gt=0, le=PACK_BYTES)]

    def __repr__(self) -> str:
        """Hide the key."""
        return f"Pack({self.digest!r})"


class Listing(msgspec.Struct, frozen=True):
    """An `archive` whose files have `stored`, and the packs with their contents."""

    archive: bytes
    packs: tuple[Pack, ...]


def size_of(packs: Iterable[Pack]) -> int:
    """Return how many bytes some packs hold."""
    return sum(one.size_bytes for one in packs)


def repository_of(stack: str) -> str:
    """Return the repository in which the manifests of a stack's paths are registered."""
    return REPOSITORIES + "-".join(re.findall(r"[a-z0-9]+", stack.lower()))
