"""Reads a Compose project from its server: the containers, the compose files and the paths.

It needs only a shell and Docker's client there, and changes nothing. The user's machine reads
through SSH, and the process on the server uses the same scripts.
"""

import hashlib
import json
import re
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from stack.compose.loader import Loaded, load
from stack.compose.resolve import Options, resolve
from stack.compose.source import Source
from stack.compose.types import Compose
from stack.engine.payloads import Json
from stack.errors import StackError
from stack.features.migrate.containers import Container, container_of, project_of, settings_of
from stack.features.migrate.differences import file_targets
from stack.features.migrate.facts import Facts, PathFacts
from stack.features.migrate.server_files import read_server_files
from stack.hosts.host import Host
from stack.project_files.uses import uses_in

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

# Prints those of some volumes that have files.
_FILLED: Final = """
for name; do
    [ -z "$(ls -A "$(docker volume inspect --format '{{.Mountpoint}}' "$name")")" ] || echo "$name"
done
"""

# Prints a line with the digest of each of some files in the running container $1, or "-".
_DIGESTS: Final = """
root=/proc/$(docker container inspect --format '{{.State.Pid}}' "$1")/root; shift
for path; do
    if [ -f "$root$path" ]; then sha256sum <"$root$path" | cut -d ' ' -f 1; else echo -; fi
done
"""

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
# The link of a unit such as compose@shop.service leads to a template, in which %i is "shop".
_STARTERS: Final = r"""
for file in /etc/systemd/system/*.service /etc/systemd/system/*.wants/*@*.service /etc/rc.local \
    /etc/crontab /etc/cron.d/* /var/spool/cron/* /var/spool/cron/crontabs/*; do
    [ -f "$file" ] || continue
    instance=$(basename "$file" .service | sed -n 's/^[^@]*@\([[:alnum:]_.-]*\)$/\1/p')
    lines=$(sed "/^[[:space:]]*[#;]/d; s/%[iI]/$instance/g" "$file")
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
    mounts = [mount for container in containers for mount in container.mounts]
    source, env_files = read_server_files(
        host, newest["Config"]["Labels"], (one.source for one in mounts)
    )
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
        other_files={
            one.id: _other_files(host, loaded.compose, one) for one in map(container_of, running)
        },
        filled=_filled(host, [one for one in containers if not one.is_live]),
        files=tuple(file.name for file in source.files),
        env_files=env_files,
        profiles=_profiles(loaded, {container_of(one).service for one in running}),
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


def _load(source: Source, project: str, running: set[str]) -> Loaded:
    """Load a project with the profiles of its `running` services."""
    known = resolve(source, Options(project)).whole.entries_at("services")
    options = Options(project, services=tuple(name for name in known if name in running))
    return load(source, project, resolved=resolve(source, options))


def _other_files(host: Host, compose: Compose, container: Container) -> tuple[str, ...]:
    """Return the targets of the configs and secrets that a container has with another content."""
    services = (one for one in compose.services if one.name == container.service)
    files = (file for service in services for file in file_targets(compose, service).items())
    wanted = {
        path: hashlib.sha256(one.content).hexdigest()
        for path, one in files
        if one.content is not None
    }
    digests = host.run(_DIGESTS, container.id, *wanted).split() if wanted else []
    pairs = zip(wanted, digests, strict=True)
    return tuple(path for path, digest in pairs if digest not in {"-", wanted[path]})


def _filled(host: Host, containers: Sequence[Container]) -> frozenset[str]:
    names = [one.source for each in containers for one in each.mounts if one.is_anonymous]
    return frozenset(host.run(_FILLED, *names).split())


def _profiles(loaded: Loaded, running: set[str]) -> tuple[str, ...]:
    """Return a profile for each running service that needs one."""
    services = loaded.root.entries_at("services")
    listed = (
        entry.value.texts_at("profiles") for name, entry in services.items() if name in running
    )
    return tuple(sorted({next(iter(names)) for names in listed if names and "" not in names}))


def _starters(host: Host, project: str, directory: str) -> tuple[str, ...]:
    literal = re.sub(r"[][\\.*^$+?(){}|]", r"\\\g<0>", directory)
    pattern = f"({literal}|(-p|--project-name)[ =]{project})([^[:alnum:]_.-]|$)"
    return tuple(host.run(_STARTERS, pattern).splitlines())
