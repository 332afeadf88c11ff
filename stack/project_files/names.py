"""Names the volumes and secrets that stand for paths of a project, alike in every checkout."""

import hashlib
import posixpath
import re
from typing import Final

EMPTY: Final = "empty-"
"""Begins the key of an archive that has no files."""
COPY: Final = "copy-"
"""Begins the key of the volume in which a node has a large path that is only read."""

_LONGEST_SECRET: Final = 64
_LONGEST_PATH: Final = 100
_LONGEST_READABLE: Final = 40
_READABLE_IN_ARCHIVE_KEY: Final = 24
"""So much of a path is shown in a name that ends with a digest. Clusters store these names."""

_DIGITS: Final = 8
_PLAIN: Final = re.compile(r"\w+(?:[.-]\w+)*", re.ASCII)


def relative_path(path: str, directory: str) -> str:
    """Return a normal path as seen from a directory; quickly if it lies below that."""
    below = path.removeprefix(f"{directory}/")
    return below if below and below != path else posixpath.relpath(path, directory)


def volume_key(path: str, *, is_file: bool) -> str:
    """Return the key of a path's volume, such as ``dir-data--db`` for ``data/db``.

    If the path is long or has unusual characters, the key ends with a digest.
    """
    parts = path.split("/")
    is_plain = len(path) <= _LONGEST_PATH and all(map(_PLAIN.fullmatch, parts))
    name = "--".join(parts) if is_plain else f"{_readable(path)}---{_digest(path)}"
    return f"{'file' if is_file else 'dir'}-{name}"


def is_volume_key(key: str) -> bool:
    """Whether a volume's key has the form of those that stand for paths."""
    return key.startswith(("file-", "dir-", COPY))


def archive_key(kind: str, paths: tuple[str, ...]) -> str:
    """Return the key of the archive of some paths; `kind` is its prefix, such as ``files-``."""
    return f"{kind}{_readable(paths[0])[:_READABLE_IN_ARCHIVE_KEY]}-{_digest(repr(paths))}"


def secret_name(stack: str, key: str) -> str:
    """Return a shortened name for an archive's secret; "" if ``STACK_KEY`` is short enough."""
    name = f"{stack}_{key}"
    if len(name) <= _LONGEST_SECRET:
        return ""
    length = max(_LONGEST_SECRET - _DIGITS, len(f"{stack}_"))  # previews and tokens need the prefix
    return f"{name[:length]}{_digest(name)}"


def _readable(path: str) -> str:
    return "-".join(_PLAIN.findall(path))[:_LONGEST_READABLE] or "project"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:_DIGITS]
