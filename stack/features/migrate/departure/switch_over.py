"""Finds the projects with `domains` on the server, and words the steps that let Caddy serve them.

The steps come from the server's files, so that a run which ends an interrupted one has them too.
"""

import posixpath
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

import yaml

from stack.engine.payloads import Service
from stack.engine_api import proxy
from stack.engine_api.extensions import routes_of
from stack.features.migrate.departure.domains import CADDYFILE, GUEST_FILE, PROFILE
from stack.features.migrate.departure.facts import Front, stack_of
from stack.features.migrate.departure.plan import COMPOSE_FILE
from stack.hosts.host import Host

_PROJECTS_WITH: Final = """
for project in "$1"/*; do [ ! -e "$project/$2" ] || printf '%s\\0' "$project"; done
"""
_READ: Final = '[ ! -e "$1" ] || cat "$1"'


def find_front(host: Host, parent: str, services: Sequence[Service]) -> Front | None:
    """Return the project in `parent` that has Caddy, unless its stack has `services` (again)."""
    in_cluster = set(map(stack_of, services))
    for directory in _projects_with(host, parent, CADDYFILE):
        stack = posixpath.basename(directory)
        try:
            compose = yaml.safe_load(host.run(_READ, posixpath.join(directory, COMPOSE_FILE)))
            entries = compose["services"].items()
            names = [name for name, entry in entries if PROFILE in entry.get("profiles", ())]
        except yaml.YAMLError, LookupError, TypeError, AttributeError:
            continue  # its owner has made something else of it
        if names and compose.get("name") == stack and stack not in in_cluster:
            return Front(stack, directory, names[0])
    return None


def steps(
    host: Host, server: str, directories: Mapping[str, str], services: Sequence[Service]
) -> Iterator[str]:
    """Yield the lines for the stacks that have left to `directories`; `services` have stayed."""
    parent = posixpath.dirname(next(iter(directories.values())))
    with_domains = set(map(posixpath.basename, _projects_with(host, parent, CADDYFILE)))
    stacks = sorted(with_domains & directories.keys())
    front = find_front(host, parent, services) if stacks else None
    if front is not None:
        yield from wording(front, server, stacks, services)


def wording(
    front: Front, server: str, stacks: Collection[str], services: Sequence[Service]
) -> Iterator[str]:
    """Yield the lines for some `stacks` with domains. Commands are indented, and repeatable."""
    yield f"The domains of {', '.join(stacks)} do not answer until you switch over to Caddy."
    if any(one["Spec"]["Name"] == proxy.SERVICE for one in services):
        if others := stacks_with_domains(services):
            yield f"The next step also ends the domains of {', '.join(others)}: return those first."
        yield "Free ports 80 and 443:"
        yield "  stack proxy down"
    yield f"Start Caddy, as root on {server}:"
    yield f"  cd {shlex.quote(front.directory)}"
    yield f"  echo COMPOSE_PROFILES={PROFILE} >>.env"
    for guest in (one for one in stacks if one != front.stack):
        line = f"COMPOSE_FILE=${{COMPOSE_FILE:-{COMPOSE_FILE}}}:../{guest}/{GUEST_FILE}"
        yield f"  echo {shlex.quote(line)} >>.env"
    yield f"  docker compose up -d {shlex.quote(front.service)}"
    yield f"Point the domains only at {server}."


def stacks_with_domains(services: Sequence[Service]) -> list[str]:
    """Return the stacks of the services that have domains, or the names of those without one."""
    served = (one for one in services if routes_of(one["Spec"].get("Labels") or {}))
    return sorted({stack_of(one) or one["Spec"]["Name"] for one in served})


def _projects_with(host: Host, parent: str, file: str) -> list[str]:
    return sorted(filter(None, host.run(_PROJECTS_WITH, parent, file).split("\0")))
