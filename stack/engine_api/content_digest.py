"""Computes digests of secrets and configs, and from them the names of their versions.

The content of a secret or config never changes, so new content needs a new object. The first
version has the name from the compose file, and later versions add a part of their digest to it. The
digest is also stored in a label, so that a client, which cannot read a secret, sees whether its
file differs.

The digest is scrypt (RFC 7914), salted with the name and the templating driver. So a user who may
read labels can check only some hundred guesses a second. Changing the algorithm would replace every
secret, and restart the tasks that use it. Read-only callers get neither the label nor the suffix.
"""

import hashlib
import re
from typing import Final

_SUFFIX_LENGTH: Final = 10
_SUFFIX: Final = re.compile(rf"-[0-9a-f]{{{_SUFFIX_LENGTH}}}\b")
_MAX_NAME_LENGTH: Final = 64

_SCRYPT_COST: Final = 4096
_SCRYPT_BLOCK_SIZE: Final = 8
_DIGEST_BYTES: Final = 16
"""These three must never change, as the digests are stored in labels and names."""


def content_digest(content: bytes, name: str, templating: str) -> str:
    """Return the digest of a content.

    `name` is the one that all its versions share, `templating` the driver's name, "" for none.
    """
    salt = f"stackyard {name} {templating}".encode()
    digest = hashlib.scrypt(
        content, salt=salt, n=_SCRYPT_COST, r=_SCRYPT_BLOCK_SIZE, p=1, dklen=_DIGEST_BYTES
    )
    return digest.hex()


def versioned_name(name: str, digest: str, stack: str = "") -> str:
    """Return the name of a version that cannot have the plain one.

    It keeps the prefix of `stack`, which previews and tokens need, even beyond Docker's limit.
    """
    length = max(_MAX_NAME_LENGTH - _SUFFIX_LENGTH - 1, len(f"{stack}_"))
    return f"{name[:length]}-{digest[:_SUFFIX_LENGTH]}"


def without_digest(name: str, file_id: str = "") -> str:
    """Return the name of a version with the start of its ID, if any, in place of its digest."""
    suffix = f"-{file_id[:_SUFFIX_LENGTH]}" if file_id else ""
    return _SUFFIX.sub(lambda _: suffix, name)
