"""Resolves ``extends``: merges a service over another one, of the same file or of another.

The other service is resolved first, with its own ``extends``; `stack.compose.merge` then treats the
service like a later file.  Paths in another file are relative to its directory.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable
from collections.abc import Mapping as AbstractMapping

from stack.compose.keys import ROOT
from stack.compose.merge import finish, merge_values
from stack.compose.paths import BaseDirectory, resolve_service_paths
from stack.compose.tree import (
    Entry,
    Mapping,
    Node,
    Scalar,
    change_maps,
    change_services,
    entries_at,
    fail,
    is_null,
    map_at,
    text_at,
    without,
)

ReadServices = Callable[[str, str], Mapping | None]
"""Takes the absolute path of a compose file and the name of a service; returns the services of the
file in canonical form, at least that one and those it extends, or None if there is no such file."""

_MAX_CHAIN = 50
_SERVICE = ROOT.child("services").child("")


def extended_part(root: Mapping, wanted: str) -> Mapping:
    """Reduce an unprocessed file to one service and those that it extends."""
    services = entries_at(root, "services")
    names: list[str] = [wanted]
    for name in names:
        extends = services[name].value if name in services else None
        value = extends.get("extends") if isinstance(extends, Mapping) else None
        other = value.text if isinstance(value, Scalar) else text_at(value, "service")
        if other and other not in names and not text_at(value, "file"):
            names.append(other)
    kept = {name: services[name] for name in names if name in services}
    part = without(root, *(key for key in root.entries if key != "services"))
    return change_maps(part, "services", lambda one: Mapping(kept, one.mark, one.tag))


def without_nulls(root: Mapping) -> Mapping:
    """Remove null values from services with ``extends``: they do not override anything."""
    return change_maps(root, "services.*", _service_without_nulls)


def _service_without_nulls(service: Mapping) -> Mapping:
    if is_null(service.get("extends")):
        return service
    ineffective = (
        name
        for name, entry in service.entries.items()
        if is_null(entry.value)
        and not entry.value.tag
        and "null" not in _SERVICE.child(name).accepts
    )
    return without(service, *ineffective)


class Extender:
    """Resolves ``extends`` of one project."""

    def __init__(self, read_services: ReadServices, home: str) -> None:
        self._read_services = read_services
        self._home = home

    def extend_all(self, root: Mapping, file: str, directory: str) -> Mapping:
        """Resolve all services of a file in canonical form.

        Args:
            root: the tree of `file`.
            file: its name, for messages and to find cycles.
            directory: the base directory of the paths to other files.

        Raises:
            ComposeError: a service or file is missing, or there is a cycle.
        """
        services = entries_at(root, "services")
        return change_services(
            root, lambda name, _: self._resolve(name, services, file, directory, ())
        )

    def _resolve(
        self,
        name: str,
        services: AbstractMapping[str, Entry],
        file: str,
        directory: str,
        chain: tuple[tuple[str, str], ...],
    ) -> Node:
        service = services[name].value
        extends = map_at(service, "extends")
        if not isinstance(service, Mapping) or extends is None:
            return service
        path = f"services.{name}.extends"
        if (file, name) in chain:
            names = " -> ".join(one for _, one in (*chain, (file, name)))
            raise fail(extends.mark, path, f"extends cycle: {names}")
        if len(chain) >= _MAX_CHAIN:
            raise fail(extends.mark, path, f"more than {_MAX_CHAIN} services extend each other")
        chain = (*chain, (file, name))
        wanted, other = text_at(extends, "service"), text_at(extends, "file")
        if not wanted:
            raise fail(extends.mark, path, "missing key 'service'")
        other_directory = directory
        if other:
            file = BaseDirectory(directory, self._home).absolute(other)
            other_directory = posixpath.dirname(file)
            found = self._read_services(file, wanted)
            if found is None:
                raise fail(extends.mark, f"{path}.file", f"file not found: {file}")
            services = found.entries
        if wanted not in services:
            raise fail(extends.mark, path, f"service '{wanted}' not found in {other or file}")
        origin = self._resolve(wanted, services, file, other_directory, chain)
        if not isinstance(origin, Mapping):
            return without(service, "extends")
        if other:
            origin = resolve_service_paths(origin, BaseDirectory(other_directory, self._home))
        # Its !reset and !override are about its own earlier values, not those of this service.
        inherited = finish(without(origin, "extends"), _SERVICE)
        merged = merge_values(inherited, without(service, "extends"), _SERVICE, f"services.{name}")
        assert isinstance(merged, Mapping)
        return merged
