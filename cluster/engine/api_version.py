"""Parses versions of the Docker Engine API, and request paths that begin with one.

`client` rewrites the path of a request to a version that the local engine serves.
`cluster.api.versions` decides which versions this daemon serves itself.
"""

import re
from typing import Final, NamedTuple

from cluster.errors import InvalidArgument


class ApiVersion(NamedTuple):
    """A version as two numbers, so that 1.9 is older than 1.24."""

    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


_VERSION: Final = re.compile(r"([0-9]{1,9})\.([0-9]{1,9})")
_VERSIONED_PATH: Final = re.compile(r"^/v([0-9.]+)(?=/)")
_MAX_DIGITS: Final = 9


def parse_version(text: str) -> ApiVersion:
    """Return the version that a text such as ``1.41`` names.

    Raises:
        InvalidArgument: the text is not a version.
    """
    match = _VERSION.fullmatch(text)
    if match is None:
        raise InvalidArgument(f"API version {text!r} is not of the form 1.41")
    return ApiVersion(int(match[1]), int(match[2]))


def version_in_path(text: str) -> ApiVersion:
    """Return the version of a path; as in Docker, any digits and dots are one.

    A missing part counts as 0, so that ``1`` is older than all that are served; a third part is
    ignored.
    """
    major, minor = (*(int(part[:_MAX_DIGITS] or 0) for part in text.split(".")), 0)[:2]
    return ApiVersion(major, minor)


def split_path(path: str) -> tuple[str | None, str]:
    """Return the version that a path begins with, or None, and the rest of the path."""
    match = _VERSIONED_PATH.match(path)
    if match is None:
        return None, path
    return match.group(1), path[match.end() :]


def engine_path(path: str, oldest: ApiVersion | None, newest: ApiVersion | None) -> str:
    """Return a path with its version moved into what the local engine serves.

    Without a known `oldest` or `newest` there is no such limit.
    """
    text, rest = split_path(path)
    if text is None:
        return path
    version = version_in_path(text)
    if newest is not None and version > newest:
        version = newest
    if oldest is not None and version < oldest:
        version = oldest
    return f"/v{version}{rest}"
