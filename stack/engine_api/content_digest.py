"""Computes digests of secrets and configs, and from them the names of their versions.

The content of an accepted secret or config never changes, so a new content is a new object.  The
first has the name that the file gives, later ones that name with a part of their digest.  The
digest also stands in a label, where a client that cannot read a secret sees whether its file
differs.

It is scrypt (RFC 7914), salted with the name and the templating driver: a user who may read labels
can check a guess no faster than some hundred times a second.  Another digest for the same content
would replace every secret, and with it restart the tasks that use it.
"""

import hashlib
from typing import Final

_SUFFIX_LENGTH: Final = 10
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


def versioned_name(name: str, digest: str) -> str:
    """Return the name of a version that cannot have the plain one."""
    return f"{name[: _MAX_NAME_LENGTH - _SUFFIX_LENGTH - 1]}-{digest[:_SUFFIX_LENGTH]}"
