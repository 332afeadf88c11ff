"""Decides whether a user's file exists, and reads it.

Only a missing path is *absent*, and a directory named ``.env``, which is a virtual environment.
Whatever else cannot be read is an error, because a default would silently take its place.

A pipe gives its content once, and a password manager may ask the user at each read. So the content
is kept until the command ends. All errors are of the class `OSError`, and name the path.
Paths are strings here, because pathlib is slow to import.
"""

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager
lazy import tempfile  # slow to import
lazy import threading  # few commands read pipes

MAX_FILE_BYTES = 1024 * 1024
"""Limit for every file of a project; larger ones are probably mistakes."""

PIPE_TIMEOUT_S = 60
"""A user can approve the request of a password manager within this time."""

_QUIET_S = 1.0
"""A writer that needs no approval is faster, so the wait for it is not mentioned."""

VIRTUAL_ENVIRONMENT = ".env"
UNNAMED = ("/proc/", "/dev/fd/")
"""The real path of ``<(command)`` or of a piped standard input begins with one of these."""

BROKEN_LINK = "is a link whose target does not exist: restore the target, or remove the link"
NO_FILE = "it is a socket or device: name a file or a pipe"
EMPTY_PIPE = (
    "the pipe is empty, so its command may have failed: check that command, or name /dev/null for"
    " an empty file"
)
AWAITED = "waiting up to {seconds} s for a program, such as a password manager, to write to {path}"
LATE_PIPE = (
    "no program has written to this named pipe and closed it within {seconds} s: start or unlock"
    " the program that provides it, and approve its request"
)


class _Pipes:
    """What the pipes and terminals have given to this command, by their real paths."""

    def __init__(self) -> None:
        self.results: dict[str, bytes | OSError] = {}
        self.announce: Callable[[str], None] = lambda _: None
        self.are_skipped = False


_pipes = _Pipes()


def users_cache() -> str:
    """Return the directory in which the client keeps what it can fetch or compute again."""
    caches = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    return os.path.expanduser(f"{caches}/stackyard")


def begin_command(announce: Callable[[str], None], *, skips_pipes: bool) -> None:
    """Forget the pipes of an earlier command. `announce` is told when a pipe is awaited.

    With `skips_pipes` they read as empty files, which suits only the completion of a shell.
    """
    _pipes.results.clear()
    _pipes.announce = announce
    _pipes.are_skipped = skips_pipes


def is_present(path: str) -> bool:
    """Whether a path is not absent; nothing is opened.

    Raises:
        OSError: the path leads through a forbidden directory, a broken link or a loop of links.
    """
    return os.path.realpath(path) in _pipes.results or _mode(path) is not None


def is_pipe(path: str) -> bool:
    """Whether a path is a pipe, which no other program can read once we have. Never raises."""
    try:
        return stat.S_ISFIFO(os.stat(path).st_mode)
    except OSError, ValueError:
        return False


def has_name(path: str) -> bool:
    """Whether another command would find the same file at a path, unlike with ``<(command)``."""
    return not os.path.realpath(path).startswith(UNNAMED)


def read_if_present(path: str, *, is_limited: bool = True) -> bytes | None:
    """Read a file, a pipe, a terminal or /dev/null; return None if the path is absent.

    Raises:
        OSError: it cannot be read, or `is_limited` and has more than `MAX_FILE_BYTES`.
    """
    real = os.path.realpath(path)
    if real not in _pipes.results:  # its writer may have removed a pipe since
        mode = _mode(path)
        if mode is None:
            return None
        if stat.S_ISREG(mode) or stat.S_ISDIR(mode) or real == os.devnull:
            return _content(path, is_limited=is_limited)
        if not stat.S_ISFIFO(mode) and not _is_terminal(path, mode):
            raise OSError(errno.EINVAL, NO_FILE, path)  # a device may have no end
        if _pipes.are_skipped:
            return b""
        _pipes.results[real] = _read_once(path, mode, is_limited=is_limited)
    result = _pipes.results[real]
    if isinstance(result, OSError):
        raise result
    return result


def read_required(path: str, *, is_limited: bool = True) -> bytes:
    """Like `read_if_present`, but an absent path raises `FileNotFoundError`."""
    content = read_if_present(path, is_limited=is_limited)
    if content is None:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
    return content


@contextmanager
def readable_copy(path: str) -> Iterator[str]:
    """Yield a path from which a library that takes no bytes can read a file's content once."""
    content = read_required(path)
    if os.path.isfile(path):
        yield path
        return
    with tempfile.TemporaryFile() as file:  # it has no name, so no key is left behind
        file.write(content)
        file.seek(0)
        yield f"/dev/fd/{file.fileno()}"


def _mode(path: str) -> int | None:
    """Return the type and permissions of what a path leads to; None if it is absent."""
    try:
        mode = os.stat(path).st_mode
    except FileNotFoundError, NotADirectoryError:
        nearest = path
        while nearest and not os.path.lexists(nearest):
            nearest = os.path.dirname(nearest)
        if nearest and not os.path.exists(nearest):
            link = "it" if nearest == path else nearest
            raise OSError(errno.ENOLINK, f"{link} {BROKEN_LINK}", path) from None
        return None
    is_virtual_environment = stat.S_ISDIR(mode) and os.path.basename(path) == VIRTUAL_ENVIRONMENT
    return None if is_virtual_environment else mode


def _content(path: str, *, is_limited: bool) -> bytes:
    with open(path, "rb") as file:
        content = file.read(MAX_FILE_BYTES + 1 if is_limited else -1)
    if is_limited and len(content) > MAX_FILE_BYTES:
        raise OSError(errno.EFBIG, "too large: the limit is 1 MiB", path)
    return content


def _is_terminal(path: str, mode: int) -> bool:
    if not stat.S_ISCHR(mode):
        return False
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        return os.isatty(descriptor)
    finally:
        os.close(descriptor)


def _read_once(path: str, mode: int, *, is_limited: bool) -> bytes | OSError:
    """Return the content of a pipe or terminal, or the error that each reader gets.

    Only a named pipe may lack a writer, so the others have no time limit. A thread waits for the
    content, as a read that does not block cannot tell a late writer from an empty pipe.
    """
    results: list[bytes | OSError] = []
    is_fifo = stat.S_ISFIFO(mode)

    def read() -> None:
        try:
            content = _content(path, is_limited=is_limited)
            is_empty = is_fifo and not content
            results.append(OSError(errno.ENODATA, EMPTY_PIPE, path) if is_empty else content)
        except OSError as error:
            results.append(error)

    if not is_fifo or not has_name(path):
        read()
        return results[0]
    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    reader.join(min(_QUIET_S, PIPE_TIMEOUT_S))
    if not results:
        _pipes.announce(AWAITED.format(seconds=PIPE_TIMEOUT_S, path=path))
        reader.join(PIPE_TIMEOUT_S)
    late = OSError(errno.ETIME, LATE_PIPE.format(seconds=PIPE_TIMEOUT_S), path)
    return results[0] if results else late
