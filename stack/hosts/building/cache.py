"""Keeps downloads under their checksums, for `interpreter` and `libraries`.

A file is checked whenever it is read, and gets its name only when it is whole. So a damaged file is
fetched again, and commands that run at the same time need no lock.
"""

import contextlib
import tempfile
from pathlib import Path

from stack.hosts.building.file_tree import sha256


def kept(cache: Path, digest: str) -> bytes | None:
    """Return the file that has this checksum, if the cache holds it."""
    try:
        content = (cache / digest).read_bytes()
    except OSError:
        return None
    return content if sha256(content) == digest else None


def keep(cache: Path, content: bytes) -> None:
    """Put a file into the cache. A cache that is full or read-only does not stop the build."""
    with contextlib.suppress(OSError):
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as scratch:
            whole = Path(scratch, "whole")
            whole.write_bytes(content)
            whole.replace(cache / sha256(content))
