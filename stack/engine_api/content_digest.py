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


def content_digest(content: bytes, name: str, templating: str) -> str:
    """Return the digest of a content.

    `name` is the one that all its versions share, `templating` the driver's name, "" for none.
    """
    salt = f"stackyard {name} {templating}".encode()
    return hashlib.scrypt(content, salt=salt, n=4096, r=8, p=1, dklen=16).hex()


def versioned_name(name: str, digest: str) -> str:
    """Return the name of a version that cannot have the plain one."""
    return f"{name[: _MAX_NAME_LENGTH - _SUFFIX_LENGTH - 1]}-{digest[:_SUFFIX_LENGTH]}"
