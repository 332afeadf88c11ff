"""Finds and reads the compose files of a project, and its variables from ``.env`` and the shell.

Paths are strings here, because pathlib is slow to import.
"""

import errno
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
lazy from difflib import get_close_matches  # only for errors

import msgspec

from stack.compose.env_file import decode_env_text, read_env_text
from stack.compose.tree import Mark, Notice
from stack.errors import ComposeError, NoComposeFile, reason_of
from stack.user_files import MAX_FILE_BYTES, is_present, read_if_present

STDIN = "-"
STDIN_NAME = "<stdin>"
DEFAULT_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
DEVELOPMENT_OVERRIDES = (
    "compose.override.yml", "compose.override.yaml",
    "docker-compose.override.yml", "docker-compose.override.yaml",
)  # fmt: skip
"""Of each of the two lists the first file counts; the order is that of Compose."""

OWN_OVERRIDE = "compose.stackyard.yaml"
"""``stack migrate`` writes it. It follows the default files, and Compose does not read it."""

OWN_OVERRIDES = (
    OWN_OVERRIDE, "compose.stackyard.yml",
    "docker-compose.stackyard.yml", "docker-compose.stackyard.yaml",
)  # fmt: skip
"""All its names, of which the first that exists counts.

The warning that one is not read fails ``--strict`` only for `OWN_OVERRIDE`.
"""


class SourceFile(msgspec.Struct, frozen=True):
    """A compose file's name, as the user gave it, and its content."""

    name: str
    content: bytes


def read_standard_input() -> bytes:
    """Read standard input.

    Raises:
        ComposeError: it is too large.
    """
    content = sys.stdin.buffer.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise ComposeError("standard input: too large: the limit is 1 MiB")
    return content


def read_from_disk(path: str, *, is_limited: bool = True) -> bytes | None:
    """Read a file as `stack.user_files` does; returns None if it is absent.

    Raises:
        ComposeError: the file cannot be read, or is too large.
    """
    with _reporting(path):
        return read_if_present(path, is_limited=is_limited)


def is_on_disk(path: str) -> bool:
    """Whether a file is not absent.

    Raises:
        ComposeError: the path cannot be followed.
    """
    with _reporting(path):
        return is_present(path)


@contextmanager
def _reporting(path: str) -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError) as error:
        is_too_large = isinstance(error, OSError) and error.errno == errno.EFBIG
        problem = reason_of(error) if is_too_large else f"cannot read the file: {reason_of(error)}"
        raise ComposeError(f"{path}: {problem}") from None


class EnvFile(msgspec.Struct, frozen=True):
    """A file whose variables are used for interpolation."""

    name: str
    text: str
    values: Mapping[str, str]

    def __repr__(self) -> str:
        return f"EnvFile({self.name!r})"  # never the values


class Source(msgspec.Struct, frozen=True):
    """The input of the loader.

    `directory` is the project's, the base of relative paths in all files.  `read_file` reads the
    files that compose files refer to.
    """

    files: tuple[SourceFile, ...]
    directory: str
    environment: Mapping[str, str]  # of .env and the shell, which wins
    home: str = ""
    read_file: Callable[[str], bytes | None] = read_from_disk
    notices: tuple[Notice, ...] = ()  # about the choice of files, and those with variables
    env_files: tuple[EnvFile, ...] = ()
    has_chosen_env_files: bool = False  # the user has named them, in place of .env
    has_chosen_files: bool = True  # the user has named them, so none was found by its default name
    is_run_by_compose: bool = False  # on a server, so its files are those of production

    @property
    def chosen_env_files(self) -> tuple[str, ...]:
        """The values of --env-file."""
        return tuple(file.name for file in self.env_files) if self.has_chosen_env_files else ()


def read_source(
    names: tuple[str, ...],
    shell: Mapping[str, str] | None = None,
    env_files: tuple[str, ...] = (),
    directory: str = "",
) -> Source:
    """Read the compose files of a project.

    Args:
        names: the values of -c, "-" for standard input. Default: COMPOSE_FILE, else the default
            names in this directory or the nearest parent.
        shell: environment variables. Default: those of the process.
        env_files: the values of --env-file; later ones win. Default: COMPOSE_ENV_FILES, else
            ``.env`` in the project's directory. Without `names` that of the current directory
            comes first, and the project's adds what is missing.
        directory: the project's directory, which then stands for the current one too. Default: that
            of the first file that is not standard input.

    Raises:
        ComposeError: a file is missing or cannot be read.
    """
    here = _current_directory()
    shell = {"PWD": here, **(os.environ if shell is None else shell)}
    listed = shell.get("COMPOSE_ENV_FILES", "").split(",")
    env_files = env_files or tuple(name for name in listed if name)
    start = os.path.abspath(directory) if directory else here
    notices: list[Notice] = []
    if not (names or env_files or shell.get("COMPOSE_FILE")):
        _check_searchable(start)
    first_files = env_files or (() if names else _default_env_file(start, shell))
    first, read = _environment(first_files, shell, notices.append)
    environment = first
    chosen = names or _named_files(first)
    names = chosen or _default_names(start, notices.append)
    files = tuple(_read(name) for name in names)
    directories = (os.path.dirname(os.path.abspath(name)) for name in names if name != STDIN)
    project = start if directory else next(directories, start)
    notices += _unread_override(project, names)
    is_other_directory = project != start and not os.path.samefile(project, start)
    if not env_files and (is_other_directory or not first_files):
        environment, more = _environment(_default_env_file(project, shell), first, notices.append)
        read += more
    home = shell.get("HOME", "")
    return Source(
        files,
        project,
        environment,
        home,
        notices=tuple(notices),
        env_files=tuple(read),
        has_chosen_env_files=bool(env_files),
        has_chosen_files=bool(chosen),
    )


def _unread_override(directory: str, names: tuple[str, ...]) -> list[Notice]:
    """Return a warning if the named files leave out the one that has the backups and domains."""
    path = _first_file(directory, OWN_OVERRIDES, lambda _: None)
    name = os.path.basename(path)
    if not path or name in map(os.path.basename, names):
        return []
    problem = "not read, so the stack does not get its backups and domains: add it with another -c"
    return [Notice(Mark(path), problem, harmless=name != OWN_OVERRIDE)]


def _current_directory() -> str:
    try:
        return os.getcwd()
    except FileNotFoundError:
        raise ComposeError("the current directory no longer exists") from None


def _named_files(environment: Mapping[str, str]) -> tuple[str, ...]:
    separator = environment.get("COMPOSE_PATH_SEPARATOR") or os.pathsep
    return tuple(name for name in environment.get("COMPOSE_FILE", "").split(separator) if name)


def _default_names(start: str, warn: Callable[[Notice], None]) -> tuple[str, ...]:
    directory = start
    while True:
        _check_searchable(directory)
        inside = "" if directory == os.getcwd() else directory  # for short names in messages
        if main := _first_file(inside, DEFAULT_NAMES, warn):
            override = _first_file(inside, DEVELOPMENT_OVERRIDES, warn)
            own = _first_file(inside, OWN_OVERRIDES, warn)
            return tuple(filter(None, (main, override, own)))
        above = os.path.dirname(directory)
        if above == directory:
            raise NoComposeFile(
                f"no compose file found in {start} or its parents: {_remedy(start)}"
            )
        directory = above


def _check_searchable(directory: str) -> None:
    """End the search at a forbidden directory; commands that need no project then go on."""
    if os.path.isdir(directory) and not os.access(directory, os.X_OK):
        raise NoComposeFile(
            f"cannot look for a compose file in {directory}: Permission denied; use -c FILE"
        )


def _first_file(directory: str, names: tuple[str, ...], warn: Callable[[Notice], None]) -> str:
    paths = (os.path.join(directory, name) for name in names)
    first = next(filter(is_on_disk, paths), "")
    for other in paths:
        is_file = os.path.exists(other) and not os.path.isdir(other)
        if is_file and not os.path.samefile(other, first):  # a link serves older tools
            problem = f"not read, as {first} comes first: remove one of them, or choose with -c"
            warn(Notice(Mark(other), problem, harmless=names == OWN_OVERRIDES))
    return first


_SIMILAR_SHOWN = 5
_SIMILARITY = 0.8  # of difflib: a typo or two in a default name


def _remedy(directory: str) -> str:
    """Name the files that may be meant, such as DOCKER-COMPOSE.YML or compose.yaml.txt."""
    try:
        names = sorted(entry.name for entry in os.scandir(directory) if not entry.is_dir())
    except OSError:
        names = []
    similar = [name for name in names if _resembles_default_name(name.lower())]
    if not similar:
        return "use -c FILE"
    shown = ", ".join(map(repr, similar[:_SIMILAR_SHOWN]))
    return f"only {shown}; rename the file to {DEFAULT_NAMES[0]}, or use -c FILE"


def _resembles_default_name(name: str) -> bool:
    has_suffix = ".yml" in name or ".yaml" in name
    if "compose" in name and has_suffix:
        return True
    return bool(get_close_matches(name, DEFAULT_NAMES, cutoff=_SIMILARITY))


def _read(name: str) -> SourceFile:
    if name == STDIN:
        return SourceFile(STDIN_NAME, read_standard_input())
    content = read_from_disk(name)
    if content is None:
        raise ComposeError(f"{name}: cannot read the compose file: No such file or directory")
    return SourceFile(name, content)


def _default_env_file(directory: str, shell: Mapping[str, str]) -> tuple[str, ...]:
    path = os.path.join(directory, ".env")
    return (path,) if _uses_env_file(shell) and is_on_disk(path) else ()


def _uses_env_file(shell: Mapping[str, str]) -> bool:
    return shell.get("COMPOSE_DISABLE_ENV_FILE", "").lower() not in ("1", "true", "yes", "on")


def _environment(
    env_files: tuple[str, ...], given: Mapping[str, str], warn: Callable[[Notice], None]
) -> tuple[dict[str, str], list[EnvFile]]:
    """Add the variables of files to the given ones, which win; return the files too."""
    read = []
    values: dict[str, str] = {}
    for name in env_files:
        content = read_from_disk(name)
        if content is None:
            raise ComposeError(f"{name}: environment file not found")
        text = decode_env_text(content)
        known = {**values, **given}
        found = read_env_text(text, name, known, warn=warn)
        values.update(found)
        read.append(EnvFile(name, text, found))
    return {**values, **given}, read
