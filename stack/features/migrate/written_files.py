"""Finds the files that containers have written outside of their volumes, and that may matter."""

import posixpath
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from stack.compose.types import Service
from stack.engine_api.host_paths import is_within
from stack.engine_api.sqlite_files import INDEX_SUFFIX, LOG_SUFFIXES
from stack.engine_api.wording import counted
from stack.features.migrate.containers import Container, carried_files
from stack.features.migrate.differences import file_targets
from stack.features.migrate.facts import Facts
from stack.features.migrate.plan import data_files

_MOST_NAMED: Final = 5
"""Of more files only the directories are named, but all of those."""

_SHOWN_DEPTH: Final = 3

_TRANSIENT_PLACES: Final = (
    *("/tmp", "/var/tmp", "/run", "/var/run", "/var/lock", "/dev"),  # noqa: S108
    *("/var/cache", "/var/log", "/etc/ld.so.cache"),
    "/etc/nginx/conf.d/default.conf",  # the official image rewrites it at each start
    "/etc/nginx/dhparam/dhparam.pem",  # as nginx-proxy does with this one
    *("/config/caddy/autosave.json", "/config/caddy/Caddyfile.autosave"),  # and Caddy with these
)
_TRANSIENT_PARTS: Final = ("/__pycache__/", "/.cache/", "/.npm/", "/.next/cache/")
_TRANSIENT_ENDINGS: Final = (".pid", ".pyc")


def files_outside_volumes(facts: Facts) -> Iterator[str]:
    """Yield a sentence for each container with files that the cluster's container will lack."""
    for service in facts.services:
        for container in facts.containers_of(service.name):
            given = _given_places(facts, service, container)
            written = facts.written.get(container.id, ())
            if lost := [path for path in written if not _is_dispensable(path, given)]:
                files = _listed(lost)
                yield f"container {container.name} has written {files} outside of its volumes"


def _given_places(facts: Facts, service: Service, container: Container) -> set[str]:
    """Return the places that a new container gets anew, or from the old one."""
    given = {*file_targets(facts.compose, service), *(one.target for one in container.mounts)}
    if any(is_within(one, "/etc/nginx/templates") for one in given):
        given.add("/etc/nginx/conf.d")  # which the official image makes of the templates
    for file in carried_files(facts.containers, data_files(facts)):
        if file.container_id == container.id:
            given.update(file.target + suffix for suffix in (*LOG_SUFFIXES, INDEX_SUFFIX))
    return given


def _is_dispensable(path: str, given: set[str]) -> bool:
    if any(is_within(path, place) for place in (*_TRANSIENT_PLACES, *given)):
        return True
    name = posixpath.basename(path)
    is_history = name.startswith(".") and name.endswith("_history")
    is_cache = any(part in path for part in _TRANSIENT_PARTS)
    return is_history or is_cache or name.endswith(_TRANSIENT_ENDINGS)


def _listed(paths: Sequence[str]) -> str:
    if len(paths) <= _MOST_NAMED:
        return ", ".join(paths)
    parents = (posixpath.dirname(path).split("/") for path in paths)
    counts = Counter("/".join(names[: _SHOWN_DEPTH + 1]) or "/" for names in parents)
    return ", ".join(f"{counted(number, 'file')} in {place}" for place, number in counts.items())
