"""Reads the compose files and env files that the labels of a container name, for `survey`."""

import base64
import functools
import posixpath
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import takewhile
from typing import Final

from stack.compose.env_file import decode_env_text, read_env_text
from stack.compose.source import EnvFile, Source, SourceFile
from stack.compose.tree import Notice
from stack.engine_api.host_paths import is_within, normal_path
from stack.errors import ComposeError, StackError
from stack.features.migrate.containers import PROJECT_LABEL
from stack.hosts.host import Host
from stack.user_files import (
    AWAITED,
    BROKEN_LINK,
    EMPTY_PIPE,
    LATE_PIPE,
    MAX_FILE_BYTES,
    NO_FILE,
    PIPE_TIMEOUT_S,
    UNNAMED,
    VIRTUAL_ENVIRONMENT,
)

_DIRECTORY_LABEL: Final = f"{PROJECT_LABEL}.working_dir"
_FILES_LABEL: Final = f"{PROJECT_LABEL}.config_files"
_ENV_FILES_LABEL: Final = f"{PROJECT_LABEL}.environment_file"

_FILE: Final = """
nearest=$1
while [ ! -e "$nearest" ] && [ ! -L "$nearest" ]; do nearest=$(dirname "$nearest"); done
if [ ! -e "$nearest" ]; then printf 'broken\\n%s' "$nearest"
elif [ "$nearest" != "$1" ]; then
    if [ -d "$nearest" ] && [ ! -x "$nearest" ]; then echo forbidden; else echo absent; fi
elif [ -d "$1" ]; then echo directory
elif [ ! -r "$1" ]; then echo forbidden
elif [ -p "$1" ] && [ -z "$3" ]; then echo pipe
elif [ -p "$1" ] || [ -f "$1" ] || [ "$(readlink -f "$1")" = /dev/null ]; then
    echo file
    { timeout "${3:-0}" head -c "$2" "$1" && code=0 || code=$?; echo " $code"; } | base64
else echo special
fi
"""
"""Prints what a path is. A file's content and the exit code of its reading follow, in Base64.

A pipe is read only if ``$3`` gives a time limit.
"""

_TIMED_OUT: Final = b"124"  # the exit code of timeout
_OF_A_PROCESS: Final = ("/dev/stdin", *UNNAMED)  # these have ended with the process of Compose
_HOME: Final = """getent passwd "$(stat -c %u "$1")" | cut -d : -f 6"""
_HOME_OF_ROOT: Final = "/root"


def read_server_files(host: Host, labels: Mapping[str, str], mounted: Iterable[str]) -> Source:
    """Read a project's files; `mounted` has the sources of its containers' mounts.

    No shell adds variables to those of the files, except for HOME and PWD.

    Raises:
        ComposeError: a file is missing or invalid.
    """
    directory = labels.get(_DIRECTORY_LABEL, "")
    if not directory or not labels.get(_FILES_LABEL):
        raise StackError(
            "the containers do not name their compose files: create them anew with Compose 1.25 or"
            " later"
        )
    read = functools.cache(functools.partial(_read_file, host))

    def named_in(label: str) -> tuple[SourceFile, ...]:
        return tuple(_files_in(labels.get(label, ""), read, directory))

    named = named_in(_ENV_FILES_LABEL)
    default = posixpath.join(directory, ".env")
    values = {"PWD": directory, "HOME": _home(host, directory, mounted)}
    notices: list[Notice] = []
    env_files = []
    for file in named or [SourceFile(default, read(default) or b"")]:
        text = decode_env_text(file.content)
        found = read_env_text(text, file.name, values, warn=notices.append)
        values |= found
        env_files.append(EnvFile(file.name, text, found))
    return Source(
        named_in(_FILES_LABEL),
        directory,
        values,
        values["HOME"],
        read,
        tuple(notices),
        tuple(env_files),
        has_chosen_env_files=bool(named),
        is_run_by_compose=True,
    )


def _read_file(host: Host, path: str) -> bytes | None:
    """Read a file of the server by the rules of `stack.user_files`; None if it is absent."""
    if path.startswith(_OF_A_PROCESS):
        return None
    limit = str(MAX_FILE_BYTES + 1)
    kind, _, rest = host.run(_FILE, path, limit, "").partition("\n")
    is_pipe = kind == "pipe"
    if is_pipe:
        host.say(AWAITED.format(seconds=PIPE_TIMEOUT_S, path=path))
        kind, _, rest = host.run(_FILE, path, limit, str(PIPE_TIMEOUT_S)).partition("\n")
    is_virtual_environment = kind == "directory" and posixpath.basename(path) == VIRTUAL_ENVIRONMENT
    if kind == "absent" or is_virtual_environment:
        return None

    def refusal(problem: str) -> ComposeError:
        return ComposeError(f"{path}: cannot read the file: {problem}")

    if kind != "file":
        problems = {
            "broken": f"{rest} {BROKEN_LINK}",
            "forbidden": "Permission denied",
            "directory": "Is a directory",
        }
        raise refusal(problems.get(kind, NO_FILE))
    content, _, code = base64.b64decode(rest).removesuffix(b"\n").rpartition(b" ")
    if code == _TIMED_OUT:
        raise refusal(LATE_PIPE.format(seconds=PIPE_TIMEOUT_S))
    if code != b"0":
        raise refusal(f"head has ended with code {code.decode()} on the server")
    if is_pipe and not content:
        raise refusal(EMPTY_PIPE)
    if len(content) > MAX_FILE_BYTES:
        raise ComposeError(f"{path}: too large: the limit is 1 MiB")
    return content


def _files_in(
    label: str, read: Callable[[str], bytes | None], directory: str
) -> Iterator[SourceFile]:
    """Read the files that a label names.

    Compose joins their names with commas, which a name may have too. So the longest name counts
    that a file has, and no comma of the project's directory ends a name.
    """
    masked = label.replace(f"{directory}/", "\0")
    parts = [part.replace("\0", f"{directory}/") for part in masked.split(",")] if label else []
    while parts:
        for end in range(len(parts), 0, -1):
            if file := _find(read, directory, ",".join(parts[:end])):
                yield file
                del parts[:end]
                break
        else:
            path = normal_path(posixpath.join(directory, _first_name(parts)))
            raise ComposeError(f"{path}: the containers were made from this file: put it back")


def _first_name(parts: list[str]) -> str:
    """Return the likely name of a missing file; after an absolute name the next is absolute too."""
    first, *others = parts
    if not first.startswith("/"):
        return first
    return ",".join([first, *takewhile(lambda part: not part.startswith("/"), others)])


def _find(read: Callable[[str], bytes | None], directory: str, name: str) -> SourceFile | None:
    """Read a file that a label names, if it exists.

    Compose 1 names it relative to the user's directory, which is the project's or one above it.
    """
    places = [directory]
    while places[-1] != "/":
        places.append(posixpath.dirname(places[-1]))
    paths = [normal_path(posixpath.join(place, name)) for place in places]
    for path in paths:
        content = read(path)
        if content is not None:
            return SourceFile(path, content)
    return None


def _home(host: Host, directory: str, mounted: Iterable[str]) -> str:
    """Return what ``~`` stood for: the home of the project's owner, or root's under sudo."""
    if any(is_within(path, _HOME_OF_ROOT) and not is_within(path, directory) for path in mounted):
        return _HOME_OF_ROOT
    return host.run(_HOME, directory).strip() or _HOME_OF_ROOT
