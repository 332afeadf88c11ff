"""Finds and reads the compose files of a project, and its variables from ``.env`` and the shell.

Paths are strings here, because pathlib is slow to import.
"""

import os
import stat
import sys
from collections.abc import Callable, Mapping
from typing import BinaryIO

import msgspec

from stack.compose.env_file import read_env_text
from stack.compose.text_encoding import decode_text
from stack.compose.tree import Mark, Notice
from stack.errors import ComposeError, NoComposeFile, reason_of

STDIN = "-"
DEFAULT_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDES = (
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

Release 0.6.0 has passed over all but the first, so the others must not fail ``--strict``.
"""


class SourceFile(msgspec.Struct, frozen=True):
    """A compose file's name, as the user gave it, and its content."""

    name: str
    content: bytes


MAX_FILE_BYTES = 1024 * 1024
"""Limit for every file of a project; larger ones are probably mistakes."""


def open_file(path: str) -> BinaryIO:
    """Open a file that a user named, for reading.

    Besides regular files, it accepts what scripts pass: standard input, a terminal, ``<(command)``
    and /dev/null. It refuses a named pipe, which may have no writer, and other devices, which may
    have no end.

    Raises:
        ComposeError: it is something else.
        OSError: it cannot be opened.
    """
    return open(path, "rb", opener=_open)


def _open(path: str, flags: int) -> int:
    descriptor = os.open(path, flags | os.O_NONBLOCK)  # or it would wait for a writer
    mode = os.fstat(descriptor).st_mode
    if stat.S_ISFIFO(mode):
        is_readable = os.path.realpath(path).startswith(("/proc/", "/dev/fd/"))  # has no name
    elif stat.S_ISCHR(mode) or stat.S_ISBLK(mode):
        is_readable = os.isatty(descriptor) or os.path.realpath(path) == os.devnull
    else:
        is_readable = True
    if not is_readable:
        os.close(descriptor)
        raise ComposeError(f"{path}: a named pipe or device: name a file")
    os.set_blocking(descriptor, True)
    return descriptor


def read_standard_input() -> bytes:
    """Read standard input.

    Raises:
        ComposeError: it is too large.
    """
    return _limited(sys.stdin.buffer, "standard input")


def _content(path: str) -> bytes:
    with open_file(path) as file:
        return _limited(file, path)


def _limited(file: BinaryIO, name: str) -> bytes:
    content = file.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise ComposeError(f"{name}: too large: the limit is 1 MiB")
    return content


def read_from_disk(path: str) -> bytes | None:
    """Read a file; returns None if it does not exist.

    Raises:
        ComposeError: the file cannot be read, or is too large.
    """
    try:
        return _content(path)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError) as error:
        raise ComposeError(f"{path}: cannot read the file: {reason_of(error)}") from None


class FormerSource(msgspec.Struct, frozen=True):
    """The directory and variables that earlier releases used for the same command.

    An existing stack may have got its name from them.
    """

    directory: str
    environment: Mapping[str, str]
    cause: str  # continues "earlier releases …"


class EnvFile(msgspec.Struct, frozen=True):
    """A file whose variables are used for interpolation; a pipe could not be read again."""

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
    former: FormerSource | None = None  # if it differs
    env_files: tuple[EnvFile, ...] = ()
    has_chosen_env_files: bool = False  # the user has named them, in place of .env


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
    first_files = env_files or (() if names else _default_env_file(start, shell))
    first, read = _environment(first_files, shell, notices.append)
    environment = first
    names = names or _named_files(first) or _default_names(start, notices.append)
    files = tuple(_read(name) for name in names)
    directories = (os.path.dirname(os.path.abspath(name)) for name in names if name != STDIN)
    project = start if directory else next(directories, start)
    notices += _unread_override(project, names)
    is_other_directory = project != start and not os.path.samefile(project, start)
    if not env_files and (is_other_directory or not first_files):
        environment, more = _environment(_default_env_file(project, shell), first, notices.append)
        read += more
    former = None
    if is_other_directory and names[0] == STDIN:
        cause = "took the current directory as the project's when the first file was standard input"
        former = _former(start, first, () if env_files else _default_env_file(start, shell), cause)
    elif is_other_directory and not env_files and first != shell:
        cause = f"did not use the variables of {os.path.join(start, '.env')}"
        former = _former(project, shell, _default_env_file(project, shell), cause)
    home = shell.get("HOME", "")
    return Source(
        files,
        project,
        environment,
        home,
        notices=tuple(notices),
        former=former,
        env_files=tuple(read),
        has_chosen_env_files=bool(env_files),
    )


def _unread_override(directory: str, names: tuple[str, ...]) -> list[Notice]:
    """Return a warning if the named files leave out the one that has the backups and domains."""
    path = _first_file(directory, OWN_OVERRIDES, lambda _: None)
    name = os.path.basename(path)
    if not path or name in map(os.path.basename, names):
        return []
    problem = "not read, so the stack does not get its backups and domains: add it with another -c"
    return [Notice(Mark(path), problem, harmless=name != OWN_OVERRIDE)]


def _former(
    directory: str, given: Mapping[str, str], env_files: tuple[str, ...], cause: str
) -> FormerSource | None:
    try:
        environment, _ = _environment(env_files, given, lambda _: None)
    except ComposeError:  # then an earlier release cannot have deployed the project
        return None
    return FormerSource(directory, environment, cause)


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
        inside = "" if directory == os.getcwd() else directory  # for short names in messages
        if main := _first_file(inside, DEFAULT_NAMES, warn):
            override = _first_file(inside, _OVERRIDES, warn)
            own = _first_file(inside, OWN_OVERRIDES, warn)
            return tuple(filter(None, (main, override, own)))
        above = os.path.dirname(directory)
        if above == directory:
            raise NoComposeFile(
                f"no compose file found in {start} or its parents: {_remedy(start)}"
            )
        directory = above


def _first_file(directory: str, names: tuple[str, ...], warn: Callable[[Notice], None]) -> str:
    paths = (os.path.join(directory, name) for name in names)
    found = [path for path in paths if os.path.isfile(path)]
    for other in found[1:]:
        if not os.path.samefile(other, found[0]):  # a link serves older tools
            problem = f"not read, as {found[0]} comes first: remove one of them, or choose with -c"
            warn(Notice(Mark(other), problem, harmless=names == OWN_OVERRIDES))
    return found[0] if found else ""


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
    from difflib import get_close_matches  # only for errors

    has_suffix = ".yml" in name or ".yaml" in name
    if "compose" in name and has_suffix:
        return True
    return bool(get_close_matches(name, DEFAULT_NAMES, cutoff=_SIMILARITY))


def _read(name: str) -> SourceFile:
    if name == STDIN:
        return SourceFile("<stdin>", read_standard_input())
    try:
        return SourceFile(name, _content(name))
    except OSError as error:
        raise ComposeError(f"{name}: cannot read the compose file: {error.strerror}") from None


def _default_env_file(directory: str, shell: Mapping[str, str]) -> tuple[str, ...]:
    disabled = shell.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in ("1", "true", "yes", "on")
    path = os.path.join(directory, ".env")
    return (path,) if not disabled and os.path.isfile(path) else ()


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
        if not content and stat.S_ISFIFO(os.stat(name).st_mode):
            raise ComposeError(
                f"{name}: the pipe for the environment file is empty, so its command may have"
                " failed: check that command, or name /dev/null to set no variables"
            )
        text = decode_text(content, name)
        known = {**values, **given}
        found = read_env_text(text, name, known, warn=warn)
        values.update(found)
        read.append(EnvFile(name, text, found))
    return {**values, **given}, read
