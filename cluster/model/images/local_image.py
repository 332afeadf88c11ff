"""Describes an image of a node's engine, and compares it with the images that services name."""

import re
from typing import Final

import msgspec

from cluster.model.images.image_origin import tagged_name
from cluster.model.spec_struct import Json

_NO_NAME: Final = "<none>"
_ID: Final = re.compile(r"(sha256:)?[0-9a-f]{64}")


class LocalImage(msgspec.Struct, frozen=True):
    """An image of the engine, with its tagged names and its names with digests."""

    id: str
    tags: tuple[str, ...]
    digests: tuple[str, ...]

    @property
    def names(self) -> tuple[str, ...]:
        """All names by which it has to be removed."""
        return self.tags or self.digests or (self.id,)

    @property
    def keys(self) -> set[str]:
        """What services may name it by, as `image_key` returns it."""
        return {self.id, *map(image_key, (*self.tags, *self.digests))}


def local_image(listed: Json) -> LocalImage:
    """Read an element of the engine's ``GET /images/json``."""
    return LocalImage(
        str(listed["Id"]),
        tuple(name for name in listed.get("RepoTags") or () if _NO_NAME not in name),
        tuple(name for name in listed.get("RepoDigests") or () if _NO_NAME not in name),
    )


def image_key(name: str) -> str:
    """Return what all names of an image have in common: the digest, the ID, or the tag."""
    if "@" in name:
        return name.partition("@")[2]
    if _ID.fullmatch(name):
        return f"sha256:{name.removeprefix('sha256:')}"
    return tagged_name(name)
