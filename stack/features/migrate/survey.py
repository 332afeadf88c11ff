"""Reads a Compose project from its server: the containers, the compose files and the paths.

It needs only a shell and Docker's client there, and changes nothing. The user's machine reads
through SSH, and the process on the server uses the same scripts.
"""

import base64
import functools
import json
import posixpath
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from stack.compose.env_file import read_env_text
from stack.compose.loader import Loaded, load
from stack.compose.resolve import Options, resolve
from stack.compose.source import MAX_FILE_BYTES, Source, SourceFile
from stack.compose.text_encoding import decode_text
from stack.compose.tree import Notice
from stack.engine.payloads import Json
from stack.errors import ComposeError, StackError
from stack.features.migrate.containers import (
    ONE_OFF_LABEL,
    PROJECT_LABEL,
    container_of,
    settings_of,
)
from stack.features.migrate.facts import Facts, PathFacts
from stack.hosts.host import Host
from stack.project_files.uses import uses_in

_DIRECTORY_LABEL: Final = f"{PROJECT_LABEL}.working_dir"
_FILES_LABEL: Final = f"{PROJECT_LABEL}.config_files"
_ENV_FILES_LABEL: Final = f"{PROJECT_LABEL}.environment_file"

# A container may be removed between the two commands, which is no error. The last line is a sign
# that the output is complete.
_CONTAINERS: Final = """
has docker || fail "it has no Docker"
ids=$(docker ps -aq --no-trunc)
[ -z "$ids" ] || docker container inspect --format '{{json .}}' $ids 2>/dev/null ||
    docker version >/dev/null
echo end
"""
_IMAGES: Final = """docker image inspect --format '{{json .}}' "$@" """
_FILE: Final = """[ ! -f "$1" ] || { echo found; head -c "$2" "$1" | base64; }"""
_HOME: Final = """getent passwd "$(stat -c %u "$1")" | cut -d : -f 6"""

# Prints the files with content that a running container has added or changed, except its mount
# points. Caches are left out early, as they may have very many files.
_WRITTEN: Final = r"""
process=/proc/$(docker container inspect --format '{{.State.Pid}}' "$1")
[ -e "$process" ] || exit 0 # it is restarting, which is reported as such
mount_points=$(cut -d ' ' -f 5 "$process/mountinfo")
changes=$(docker diff "$1")
printf '%s\n' "$changes" | grep -vE '^. /(tmp|var/cache)/|/(__pycache__|[.]cache)/' |
    while read -r change path; do
        file=$process/root$path
        if [ "$change" != D ] && [ ! -L "$file" ] && [ -f "$file" ] && [ -s "$file" ]; then
            printf '%s\n' "$mount_points" | grep -qxF -- "$path" || printf '%s\n' "$path"
        fi
    done | head -n 10000
"""

# Prints a line for each path: its kind, whether it is as git tracks it, and when it was changed.
# Git writes nothing, and runs no program of the repository's configuration.
_PATHS: Final = """
listed() { git -c safe.directory='*' -c core.fsmonitor= -C "$directory" ls-files "$@" 2>/dev/null; }
hashes() { listed -z -- "$1" | xargs -0 git -C "$directory" hash-object --no-filters -- || true; }
files() { find "$1/" ! -type d ! -name .gitkeep ! -name .gitignore ! -name .keep -print -quit; }
for path; do
    directory=$path name=.
    [ -d "$path" ] || directory=${path%/*} name=${path##*/}
    if [ -f "$path" ]; then
        if [ ! -s "$path" ] || grep -qI '' "$path"; then kind=text; else kind=binary; fi
    elif [ -d "$path" ] && [ -n "$(files "$path")" ]; then
        kind=directory
    elif [ -d "$path" ] || [ ! -e "$path" ]; then
        kind=empty
    else
        kind=special
    fi
    in_git=unknown
    if listed -- :/ | grep -q .; then in_git=other; fi
    blobs=$(listed --stage -- "$name" | cut -d ' ' -f 2)
    if [ -n "$blobs" ] && ! listed --others -x __pycache__ -- "$name" | grep -q .; then
        [ "$blobs" != "$(hashes "$name")" ] || in_git=same
    fi
    echo "$kind $in_git $(date -u -r "$path" +%Y-%m-%dT%H:%M:%S 2>/dev/null || echo -)"
done
"""

# Prints the units and crontabs that start Compose, and match the pattern $1 outside of comments.
_STARTERS: Final = r"""
for file in /etc/systemd/system/*.service /etc/rc.local /etc/crontab /etc/cron.d/* \
    /var/spool/cron/* /var/spool/cron/crontabs/*; do
    [ -f "$file" ] || continue
    lines=$(grep -v '^[[:space:]]*[#;]' "$file") || continue
    if echo "$lines" | grep -qE 'docker[ -]compose( .*)? (up|start|restart)( |$)' &&
        echo "$lines" | grep -qE -- "$1"; then
        echo "$file"
    fi
done
"""


class Survey(NamedTuple):
    """A project on its server; `loaded` selects the services that are deployed."""

    facts: Facts
    loaded: Loaded


def inspect_containers(host: Host) -> list[Json]:
    """Return all containers of a server, as its engine shows them."""
    *lines, last = host.run(_CONTAINERS).strip().split("\n")
    if last != "end":
        raise StackError(f"{host.name} has too many containers: remove those that have stopped")
    return [json.loads(line) for line in lines if line]


def project_of(shown: Json) -> str:
    """Return the Compose project of an inspected container; "" if Compose has not made it."""
    labels = shown["Config"].get("Labels") or {}
    return str(labels.get(PROJECT_LABEL, "")) if ONE_OFF_LABEL in labels else ""


def survey(host: Host, project: str, shown: Sequence[Json]) -> Survey:
    """Read a project; `shown` is the result of `inspect_containers`.

    Raises:
        StackError: the project does not run there.
        ComposeError: its files are missing or invalid.
    """
    own = [one for one in shown if project_of(one) == project]
    containers = tuple(map(container_of, own))
    running = [
        inspected
        for inspected, container in zip(own, containers, strict=True)
        if container.is_live and not container.is_one_off
    ]
    if not running:
        raise _not_running(host, project, shown)
    newest = max(running, key=lambda one: str(one["Created"]))
    source = _source(host, newest["Config"]["Labels"])
    loaded = _load(source, project, {container_of(one).service for one in running})
    images = host.run(_IMAGES, *{one["Image"] for one in own}).strip().split("\n")
    facts = Facts(
        compose=loaded.compose,
        directory=source.directory,
        containers=containers,
        others=tuple(container_of(one) for one in shown if project_of(one) != project),
        settings={one["Id"]: settings_of(one) for one in (*own, *map(json.loads, images))},
        written={one["Id"]: tuple(host.run(_WRITTEN, one["Id"]).splitlines()) for one in running},
        paths=read_paths(host, sorted({use.local for use in uses_in(loaded.compose)})),
        starters=_starters(host, project, source.directory),
    )
    if len(facts.services) < len(loaded.compose.services):
        names = tuple(one.name for one in facts.services)
        loaded = msgspec.structs.replace(loaded, services=names, no_deps=True)
    return Survey(facts, loaded)


def read_paths(host: Host, paths: Sequence[str]) -> dict[str, PathFacts]:
    """Return what absolute paths are on a server."""
    found = {}
    for path, line in zip(paths, host.run(_PATHS, *paths).splitlines(), strict=True):
        kind, in_git, changed_at = line.split()
        members = {"kind": kind, "in_git": in_git, "changed_at": changed_at}
        found[path] = msgspec.convert(members, PathFacts)
    return found


def _not_running(host: Host, project: str, shown: Sequence[Json]) -> StackError:
    projects = {project_of(one) for one in shown if one["State"]["Running"]} - {""}
    text = f"no container of the Compose project {project} runs on {host.name}"
    if projects:
        return StackError(f"{text}; these projects do: {', '.join(sorted(projects))}")
    return StackError(f"{text}: start it with 'docker compose up -d', or use 'stack deploy'")


def _source(host: Host, labels: Mapping[str, str]) -> Source:
    """Read the files that the labels of a container name. No shell adds variables to theirs."""
    directory = labels.get(_DIRECTORY_LABEL, "")
    if not directory or not labels.get(_FILES_LABEL):
        raise StackError(
            "the containers do not name their compose files: create them anew with Compose 1.25 or"
            " later"
        )
    read = functools.cache(functools.partial(_read_file, host))

    def named_in(label: str) -> list[str]:
        return [posixpath.join(directory, one) for one in labels.get(label, "").split(",") if one]

    files = tuple(SourceFile(path, _required(host, read, path)) for path in named_in(_FILES_LABEL))
    home = host.run(_HOME, directory).strip() or "/root"
    shell = {"PWD": directory, "HOME": home}
    default = posixpath.join(directory, ".env")
    env_files = [path for path in named_in(_ENV_FILES_LABEL) or [default] if read(path) is not None]
    notices: list[Notice] = []
    values: dict[str, str] = {}
    for path in env_files:
        text = decode_text(_required(host, read, path), path)
        values |= read_env_text(text, path, values | shell, warn=notices.append)
    return Source(files, directory, values | shell, home, read, tuple(notices))


def _read_file(host: Host, path: str) -> bytes | None:
    found, _, encoded = host.run(_FILE, path, str(MAX_FILE_BYTES + 1)).partition("\n")
    content = base64.b64decode(encoded)
    if len(content) > MAX_FILE_BYTES:
        raise ComposeError(f"{path}: too large: the limit is 1 MiB")
    return content if found else None


def _required(host: Host, read: Callable[[str], bytes | None], path: str) -> bytes:
    content = read(path)
    if content is None:
        raise ComposeError(
            f"{path}: the containers were made from this file, which {host.name} does not have:"
            " put it there"
        )
    return content


def _load(source: Source, project: str, running: set[str]) -> Loaded:
    """Load a project with the profiles of its `running` services."""
    known = resolve(source, Options(project)).whole.entries_at("services")
    options = Options(project, services=tuple(name for name in known if name in running))
    return load(source, project, resolved=resolve(source, options))


def _starters(host: Host, project: str, directory: str) -> tuple[str, ...]:
    literal = re.sub(r"[][\\.*^$+?(){}|]", r"\\\g<0>", directory)
    pattern = f"({literal}|(-p|--project-name)[ =]{project})([^[:alnum:]_.-]|$)"
    return tuple(host.run(_STARTERS, pattern).splitlines())
