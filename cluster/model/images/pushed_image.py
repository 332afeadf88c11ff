"""Images that users have pushed to the cluster, and the messages about them.

Managers keep them as files (the registry), not in the replicated state: a service's spec names
its image by digest, which is all that must be agreed on.
"""

import re
from collections.abc import Callable, Iterable
from typing import Final

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.model.images.image_origin import IMAGE, repository
from cluster.model.placement import Platform
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import QUOTED_CHARACTERS, Timestamp
from stack.engine_api.packs import REPOSITORIES

_LONGEST_TAG: Final = 128
_SHORT_DIGEST: Final = slice(7, 19)  # the first 12 digits after "sha256:", as Docker shows them

_DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}")
_IMAGE_ID: Final = re.compile(r"[0-9a-f]{64}")
_LONGEST_NAME: Final = 255  # without tag
_PLATFORM: Final = re.compile(r"[a-z0-9_.-]{0,32}")
_MOST_PLATFORMS: Final = 16
_PREFIX: Final = "token "  # of the author, if it is a deploy token
_MOST_STAMPS: Final = 100
"""The builds, and the deployments, that a record keeps; managers send all records at once."""


class ImageBuild(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """When an image was last pushed as a build for a stack; "" stands for an explicit push."""

    stack: str = ""
    at: Timestamp

    @property
    def key(self) -> tuple[str, ...]:
        """What a later stamp must have in common with this one to replace it."""
        return (self.stack,)


class ImageDeployment(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """When a service got an image, or with `is_replaced` another image of the same name."""

    stack: str
    service: str
    at: Timestamp
    is_replaced: bool = False

    @property
    def key(self) -> tuple[str, ...]:
        """What a later stamp must have in common with this one to replace it."""
        return self.stack, self.service


class PushedImage(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A name under which an image was pushed, and the digest of its manifest.

    An image that a deploy token has pushed applies only to that token's `stacks`. The record stores
    them, because the token may be removed. `image_scope.stacks_of_image` also reads a stored record
    that has none.

    `builds` and `deployments` are the *stamps* from which `cluster.commands.images.image_choice`
    decides. A push without a stamp counts as explicit.

    Records of several managers are merged by taking the later of both timestamps, and the stacks
    and latest stamps of both, so that their order does not matter.
    """

    name: str  # with tag, as `image_origin.tagged_name` writes it
    digest: str
    pushed_at: Timestamp = Timestamp(0)
    removed_at: Timestamp = Timestamp(0)
    size_bytes: int = 0
    author: str = ""
    platforms: tuple[Platform, ...] = ()
    stacks: tuple[str, ...] = ()  # the token's patterns; empty if an administrator pushed it
    builds: tuple[ImageBuild, ...] = ()
    deployments: tuple[ImageDeployment, ...] = ()
    inputs: str = ""  # a client's digest of what it was last built from

    @property
    def last_built_for(self) -> str:
        """The stack for which the last push was made, "" if that push was explicit."""
        return next((one.stack for one in self.builds if one.at == self.pushed_at), "")

    @property
    def pushed_explicitly_at(self) -> Timestamp:
        """When it was last pushed for no particular stack, 0 for never."""
        if not self.last_built_for:
            return self.pushed_at
        return next((one.at for one in self.builds if not one.stack), Timestamp(0))

    @property
    def is_stamped_as_explicit(self) -> bool:
        """Whether the last push is known to be explicit, and does not only lack a stamp."""
        return any(not one.stack and one.at == self.pushed_at for one in self.builds)

    def pushed_for(self, stack: str) -> Timestamp:
        """Return when it was last built for a stack or pushed explicitly, 0 for never."""
        built_at = next((one.at for one in self.builds if one.stack == stack), Timestamp(0))
        return max(built_at, self.pushed_explicitly_at)

    @property
    def token(self) -> str:
        """The name of the deploy token that has pushed it, "" for an administrator."""
        return token_of_author(self.author)

    @property
    def is_stored(self) -> bool:
        """Whether it is a copy from a registry. It then has only its `platforms`, if any."""
        return self.name.endswith(stored_name("", self.digest))

    @property
    def is_packs(self) -> bool:
        """Whether it is no image, but the content of a project's large mounted path."""
        return self.name.startswith(REPOSITORIES) and self.is_stored

    @property
    def is_kept(self) -> bool:
        """Whether managers keep the image."""
        return self.pushed_at > self.removed_at

    def cleaned(self) -> PushedImage:
        """Return the record with a valid name, and without invalid or excess platforms.

        A stored record may have any text as its name. Such an image cannot be found by its name,
        but services may still run it.
        """
        name = self.name
        platforms = self.platforms
        if not is_image_name(name):
            name = f"invalid-name:{self.digest[_SHORT_DIGEST]}"
        if len(platforms) > _MOST_PLATFORMS or not all(map(_is_platform, platforms)):
            platforms = tuple(filter(_is_platform, platforms))[:_MOST_PLATFORMS]
        return replace(self, name=name, platforms=platforms)


Named = Callable[[str], Iterable[PushedImage]]
"""Returns the images that were pushed under a name."""


class ImageCopies(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """How many managers have a pushed image; `pending` are reachable and still fetch it.

    `refusals` has a sentence for each manager that has no space for it.
    """

    image: PushedImage
    managers: int
    copies: int
    pending: int
    refusals: tuple[str, ...] = ()


class BlobState(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """How much of a blob a manager has; `is_complete` once its digest was verified."""

    received_bytes: int
    is_complete: bool = False


def token_of_author(author: str) -> str:
    """Return the name of the deploy token that is the author of a push, "" for an administrator."""
    return author.removeprefix(_PREFIX) if author.startswith(_PREFIX) else ""


def latest_stamps[Stamp: (ImageBuild, ImageDeployment)](
    stamps: Iterable[Stamp], after: int = 0
) -> tuple[Stamp, ...]:
    """Return the latest stamp of each key that is later than `after`, in a fixed order."""
    in_order = sorted(stamps, key=lambda one: (one.at, one.key, repr(one)))
    latest = {one.key: one for one in in_order if one.at > after}
    return tuple(sorted(latest.values(), key=lambda one: (one.at, one.key))[-_MOST_STAMPS:])


def stored_name(image: str, digest: str) -> str:
    """Name the copy of a registry's image, so that nothing finds it by the registry's tag."""
    return f"{repository(image)}:stored-{digest[_SHORT_DIGEST]}"


def is_image_name(text: str) -> bool:
    """Whether engines accept a name for an image, with or without tag."""
    if len(text) > _LONGEST_NAME + len(":") + _LONGEST_TAG or _IMAGE_ID.fullmatch(text):
        return False
    found = IMAGE.fullmatch(text)
    if found is None or found["digest"] or len(found["name"]) > _LONGEST_NAME:
        return False
    first = text.partition("/")[0]
    return first == first.lower() or "." in first or ":" in first  # old engines refuse Shop/web


def check_image_name(text: str) -> None:
    """Check the name under which an image is pushed.

    Raises:
        InvalidArgument: engines do not accept it.
    """
    if not is_image_name(text):
        raise InvalidArgument(
            f"Name: {text[:QUOTED_CHARACTERS]!r} cannot name an image: use at most "
            f"{_LONGEST_NAME} lower-case letters and digits, with single . _ / or - between them, "
            "and a :tag if you like"
        )


def _is_platform(platform: Platform) -> bool:
    return all(map(_PLATFORM.fullmatch, (platform.architecture, platform.os)))


def check_digest(text: str) -> str:
    """Return a digest that can name a file.

    Raises:
        InvalidArgument: it is not SHA-256 in lower-case hexadecimal digits.
    """
    if not _DIGEST.fullmatch(text):
        quoted = text[:QUOTED_CHARACTERS]
        raise InvalidArgument(f"invalid digest {quoted!r}: expected sha256: and 64 hex digits")
    return text
