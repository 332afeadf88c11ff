"""Reads a Compose project from its server: the containers, the compose files and the paths.

It needs only a shell and Docker's client there, and changes nothing. The user's machine reads
through SSH, and the process on the server uses the same scripts.
"""

import hashlib
import json
import re
from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Final, NamedTuple

from msgspec.structs import replace

from stack.compose.loader import Loaded, load
from stack.compose.resolve import Options, resolve
from stack.compose.source import Source
from stack.compose.types import Compose
from stack.engine.payloads import Json
from stack.errors import StackError
from stack.features.migrate.containers import Container, container_of, project_of, settings_of
from stack.features.migrate.differences import file_targets
from stack.features.migrate.facts import Driver, Facts
from stack.features.migrate.path_decision import with_decision
from stack.features.migrate.running_images import images_of, refusals_of_lost_images
from stack.features.migrate.server_disk import ServerDisk
from stack.features.migrate.server_files import read_server_files
from stack.features.migrate.server_ports import read_protection
from stack.features.migrate.written_files import WrittenFile, written_at_start, written_file
from stack.hosts.host import MAX_OUTPUT_BYTES, Host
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

# Prints volumes or networks, as $1 says. The network of a stopped container may be gone.
_OBJECTS: Final = """
kind=$1; shift
docker "$kind" inspect --format '{{json .}}' "$@" 2>/dev/null || docker version >/dev/null
"""

# Prints those of some volumes that have files.
_FILLED: Final = """
for name; do
    top=$(docker volume inspect --format '{{.Mountpoint}}' "$name")
    [ -z "$(find "$top/" -mindepth 1 -print -quit)" ] || echo "$name"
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
# points. Caches are left out early, as they may have very many files. The engine also lists a file
# that only has another owner, as many entrypoints run chown. So files are compared with those in
# the image's layers, if the container's root is an overlay, for up to about a minute.
# `written_file` reads the lines.
_WRITTEN: Final = r"""
process=/proc/$(docker container inspect --format '{{.State.Pid}}' "$1")
[ -e "$process" ] || exit 0 # it is restarting, which is reported as such
# The kernel writes a space or backslash in a name as an octal number.
mount_points=$(printf %b "$(cut -d ' ' -f 5 "$process/mountinfo" | sed 's/\\/\\0/g')")
layers=$(sed -n 's|^\([^ ]* \)\{4\}/ .*[ ,]lowerdir=\(/[^,]*\).*|\2|p' "$process/mountinfo" |
    tr : ' ')
comparisons=20000
is_as_in_image() {
    [ $((comparisons -= 1)) -ge 0 ] || return 1
    for layer in $layers; do
        if [ -f "$layer$1" ]; then cmp -s "$layer$1" "$process/root$1"; return; fi
    done
    return 1
}
changes=$(docker diff "$1")
printf '%s\n' "$changes" | grep -vE '^. /(tmp|var/cache)/|/(__pycache__|[.]cache)/' |
    while read -r change path; do
        file=$process/root$path
        if [ "$change" != D ] && [ ! -L "$file" ] && [ -f "$file" ] && [ -s "$file" ]; then
            if [ "$change" = C ] && is_as_in_image "$path"; then continue; fi
            if printf '%s\n' "$mount_points" | grep -qxF -- "$path"; then continue; fi
            times=$(stat -c '%W %Y %Z' "$file" 2>/dev/null) || continue
            kind=other
            if printf 'SQLite format 3' | cmp -s -n 15 - "$file"; then kind=database; fi
            printf '%s\n' "$times $kind $path"
        fi
    done | head -n 10000
"""

# Prints the units and crontabs that start Compose, and match the pattern $1 outside of comments.
# The link of a unit such as compose@shop.service leads to a template, in which %i is "shop".
_STARTERS: Final = r"""
for file in /etc/systemd/system/*.service /etc/systemd/system/*.wants/*@*.service /etc/rc.local \
    /etc/crontab /etc/cron.d/* /var/spool/cron/* /var/spool/cron/crontabs/*; do
    [ -f "$file" ] || continue
    instance=$(basename "$file" .service | sed -n 's/^[^@]*@\([[:alnum:]_.-]*\)$/\1/p')
    lines=$(sed "/^[[:space:]]*[#;]/d; s/%[iI]/$instance/g" "$file")
    if printf '%s\n' "$lines" | grep -qE 'docker[ -]compose( .*)? (up|start|restart)( |$)' &&
        printf '%s\n' "$lines" | grep -qE -- "$1"; then
        printf '%s\n' "$file"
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
        raise StackError(
            f"{host.name} has too many containers, whose description exceeds"
            f" {MAX_OUTPUT_BYTES >> 20} MiB: remove those that have stopped"
        )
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
    source = read_server_files(host, newest["Config"]["Labels"], (one.source for one in mounts))
    loaded = load_project(source, project, {container_of(one).service for one in running})
    images = images_of(host, own)
    image_ids = {container: image["Id"] for container, image in images.items()}
    networks = {name for container in containers for name in container.networks}
    written = {one["Id"]: _written_by(host, one) for one in running}
    facts = Facts(
        compose=loaded.compose,
        directory=source.directory,
        containers=tuple(
            replace(one, image_id=image_ids.get(one.id, one.image_id)) for one in containers
        ),
        without_image=frozenset(one.id for one in containers if one.id not in images),
        others=tuple(container_of(one) for one in shown if project_of(one) != project),
        settings={one["Id"]: settings_of(one) for one in (*own, *images.values())},
        written={key: tuple(file.path for file in files) for key, files in written.items()},
        written_at_start={
            one["Id"]: written_at_start(written[one["Id"]], _start_s(one)) for one in running
        },
        volume_drivers=_drivers(host, "volume", {one.source for one in mounts if one.is_volume}),
        network_drivers=_drivers(host, "network", networks),
        other_files={
            one.id: _other_files(host, loaded.compose, one) for one in map(container_of, running)
        },
        filled=_filled(host, [one for one in containers if not one.is_live]),
        files=tuple(file.name for file in source.files),
        env_files=source.chosen_env_files,
        profiles=profiles_of(loaded, {container_of(one).service for one in running}),
        starters=_starters(host, project, source.directory),
        protection=read_protection(host, running),
    )
    if len(facts.services) < len(loaded.compose.services):
        names = tuple(one.name for one in facts.services)
        loaded = replace(loaded, services=names, no_deps=True)
    facts = with_paths(host, facts, loaded.root.mark.file)
    refusals = (*facts.refusals, *refusals_of_lost_images(facts))
    return Survey(replace(facts, refusals=refusals), loaded)


def with_paths(host: Host, facts: Facts, compose_file: str) -> Facts:
    """Return the facts with the project's mounted paths, and what a deployment makes of them."""
    mounted = sorted({use.local for use in uses_in(facts.compose)})
    if not mounted:
        return facts
    disk = ServerDisk(host, facts.directory, compose_file, mounted)
    paths = {path: disk.facts_of(path) for path in mounted}
    return with_decision(replace(facts, paths=paths), disk, host.name)


def load_project(source: Source, project: str, running: set[str]) -> Loaded:
    """Load a project with the profiles of its `running` services."""
    known = resolve(source, Options(project)).whole.entries_at("services")
    options = Options(project, services=tuple(name for name in known if name in running))
    return load(source, project, resolved=resolve(source, options))


def profiles_of(loaded: Loaded, running: set[str]) -> tuple[str, ...]:
    """Return a profile for each running service that needs one."""
    services = loaded.root.entries_at("services")
    listed = (
        entry.value.texts_at("profiles") for name, entry in services.items() if name in running
    )
    return tuple(sorted({next(iter(names)) for names in listed if names and "" not in names}))


def _not_running(host: Host, project: str, shown: Sequence[Json]) -> StackError:
    projects = {project_of(one) for one in shown if one["State"]["Running"]} - {""}
    text = f"no container of the Compose project {project} runs on {host.name}"
    if projects:
        return StackError(f"{text}; these projects do: {', '.join(sorted(projects))}")
    return StackError(f"{text}: start it with 'docker compose up -d', or use 'stack deploy'")


def _written_by(host: Host, container: Json) -> list[WrittenFile]:
    return [written_file(line) for line in host.run(_WRITTEN, container["Id"]).split("\n") if line]


def _start_s(container: Json) -> int:
    return int(datetime.fromisoformat(container["State"]["StartedAt"]).timestamp())


def _drivers(host: Host, kind: str, names: Collection[str]) -> dict[str, Driver]:
    lines = host.run(_OBJECTS, kind, *names).split("\n") if names else []
    shown = (json.loads(line) for line in lines if line)
    return {one["Name"]: Driver(one["Driver"], one.get("Options") or {}) for one in shown}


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


def _starters(host: Host, project: str, directory: str) -> tuple[str, ...]:
    literal = re.sub(r"[][\\.*^$+?(){}|]", r"\\\g<0>", directory)
    pattern = f"({literal}|(-p|--project-name)[ =]{project})([^[:alnum:]_.-]|$)"
    return tuple(host.run(_STARTERS, pattern).splitlines())
