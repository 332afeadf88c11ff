"""Reads the files that options name, and writes files that may hold secrets."""

import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from stack.engine_api.text_files import NOT_UTF_8, file_text
from stack.errors import UsageError
lazy from stack.compose.source import read_from_disk  # not every command reads files


def read_bytes(path: str, *, is_limited: bool = True) -> bytes:
    """Read a file.

    Raises:
        UsageError: the file is missing, unreadable, or `is_limited` and too large.
    """
    content = read_from_disk(path, is_limited=is_limited)
    if content is None:
        raise UsageError(f"{path}: file not found")
    return content


def read_text(path: str, *, is_exact: bool = False) -> str:
    """Read a text file; errors show nothing of its content, which may be secret.

    If it `is_exact`, valid UTF-8 is returned as it is, with any byte order mark.

    Raises:
        UsageError: as for `read_bytes`, or the file is not UTF-8.
    """
    return _decoded(read_bytes(path), path, is_exact=is_exact)


def read_input_line(*, is_exact: bool = False) -> str:
    """Read a line of standard input as `read_text` reads a file, and return it without its end."""
    return _decoded(sys.stdin.buffer.readline(), "standard input", is_exact=is_exact).rstrip("\r\n")


def _decoded(content: bytes, place: str, *, is_exact: bool) -> str:
    try:
        return content.decode() if is_exact else file_text(content)
    except ValueError:
        raise UsageError(f"{place}: {NOT_UTF_8}") from None


def write_private(path: str, content: bytes) -> None:
    """Write a file that only its owner may read; an existing one is replaced.

    Raises:
        UsageError: the file cannot be written.
    """
    try:
        with open(path, "wb", opener=_open_private) as file:
            file.write(content)
    except OSError as error:
        raise UsageError(f"{path}: cannot be written: {error.strerror}") from None


def _open_private(path: str, flags: int) -> int:
    descriptor = os.open(path, flags, 0o600)
    if stat.S_ISREG(os.fstat(descriptor).st_mode):  # not a pipe or /dev/stdout
        with suppress(PermissionError):  # another user's file: its permissions stay
            os.fchmod(descriptor, 0o600)
    return descriptor


@contextmanager
def whole_file(path: str) -> Iterator[IO[bytes]]:
    """Open a file for its owner that appears under its name only when it is complete.

    Raises:
        OSError: it cannot be written.
    """
    given = Path(path)
    if given.exists() and not given.is_file():  # a device or pipe must not be replaced
        with given.open("wb") as file:
            yield file
        return
    place = Path(os.path.realpath(path))  # a link such as /dev/stdout stays; its target is replaced
    unfinished = place.with_name(f".{place.name}.unfinished")
    try:
        unfinished.unlink(missing_ok=True)
        with open(unfinished, "xb", opener=_open_private) as file:
            yield file
            file.flush()
            os.fsync(file.fileno())
        unfinished.rename(place)
    finally:
        unfinished.unlink(missing_ok=True)
