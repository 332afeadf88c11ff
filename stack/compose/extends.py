"""Resolves ``extends``: merges a service over another one, of the same file or of another.

The other service is resolved first, with its own ``extends``; `stack.compose.merge` then treats the
service like a later file.  Paths in another file are relative to its directory. A job
extends another job in the same way.
"""

import posixpath
from collections.abc import Callable
from typing import NamedTuple

from stack.compose.budget import Budget
from stack.compose.keys import ROOT
from stack.compose.merge import finish, merge_values
from stack.compose.paths import BaseDirectory, resolve_service_paths
from stack.compose.tree import EMPTY, Mapping, Node, fail, is_null

EXTENDING = ("services", "jobs")
"""The sections whose entries can extend others of the same section."""

ReadServices = Callable[[str, str, str], Mapping | None]
"""Takes the absolute path of a compose file, a section and a name in it; returns that section in
canonical form, with at least that entry and those it extends, or None if there is no such file."""

_Chain = tuple[tuple[str, str], ...]  # the files and services that have led to a service
_MAX_CHAIN = 50
_SERVICE = ROOT.child("services").child("")


def extended_part(root: Mapping, section: str, wanted: str) -> Mapping:
    """Reduce an unprocessed file to one entry of a section, and those that it extends."""
    services = root.entries_at(section)
    names: list[str] = [wanted]
    for name in names:
        value = root.below(section).below(name).get("extends") or EMPTY
        other = value.text or value.text_at("service")
        is_too_far = len(names) > _MAX_CHAIN  # `Extender` refuses such a chain
        if other and other not in names and not value.text_at("file") and not is_too_far:
            names.append(other)
    kept = {name: services[name] for name in names if name in services}
    entry = root.entries.get(section)
    part = Mapping({section: entry} if entry else {}, root.mark, root.tag)
    return part.change_maps(section, lambda one: Mapping(kept, one.mark, one.tag))


def with_advice(problem: str, section: str) -> str:
    """Complete the message about a missing entry; a job may have named a service."""
    if section != "jobs":
        return problem
    return f"{problem}: a job extends only jobs; share the settings of a service with a YAML anchor"


def without_nulls(root: Mapping) -> Mapping:
    """Remove null values from services with ``extends``: they do not override anything."""
    for section in EXTENDING:
        root = root.change_maps(f"{section}.*", _service_without_nulls)
    return root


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
    return service.without(*ineffective)


class Extender(NamedTuple):
    """Resolves ``extends`` in one section of one project."""

    section: str
    read_services: ReadServices
    home: str
    budget: Budget

    def extend_all(self, root: Mapping, file: str, directory: str) -> Mapping:
        """Resolve all services of a file in canonical form.

        `file` is its name, for messages and to find cycles; paths are relative to `directory`.

        Raises:
            ComposeError: a service or file is missing, or there is a cycle.
        """

        def extended(services: Mapping) -> Mapping:
            return services.map_values(
                lambda name, _: self._resolve(name, services, file, directory, ())
            )

        return root.change_maps(self.section, extended)

    def _resolve(
        self, name: str, services: Mapping, file: str, directory: str, chain: _Chain
    ) -> Node:
        service = services.entries[name].value
        extends = service.map_at("extends")
        if not isinstance(service, Mapping) or extends is None:
            return service
        path = f"{self.section}.{name}.extends"
        if (file, name) in chain:
            names = " -> ".join(one for _, one in (*chain, (file, name)))
            raise fail(extends.mark, path, f"extends cycle: {names}")
        if len(chain) >= _MAX_CHAIN:
            raise fail(extends.mark, path, f"more than {_MAX_CHAIN} services extend each other")
        chain = (*chain, (file, name))
        wanted = extends.text_at("service")
        other = extends.text_at("file")
        if not wanted:
            raise fail(extends.mark, path, "missing key 'service'")
        other_directory = directory
        if other:
            file = BaseDirectory(directory, self.home).absolute(other)
            other_directory = posixpath.dirname(file)
            found = self.read_services(file, self.section, wanted)
            if found is None:
                raise fail(extends.mark, f"{path}.file", f"file not found: {file}")
            services = found
        if wanted not in services.entries:
            kind = self.section.removesuffix("s")
            problem = f"{kind} '{wanted}' not found in {other or file}"
            raise fail(extends.mark, path, with_advice(problem, self.section))
        origin = self._resolve(wanted, services, file, other_directory, chain)
        if not isinstance(origin, Mapping):
            return service.without("extends")
        if other:
            origin = resolve_service_paths(origin, BaseDirectory(other_directory, self.home))
        # Tags such as !reset in the extended service must not act on the extending one.
        row = ROOT.child(self.section).child(name)
        inherited = finish(origin.without("extends"), row)
        merged = merge_values(inherited, service.without("extends"), row, f"{self.section}.{name}")
        assert isinstance(merged, Mapping)
        self.budget.spend_on_merged(merged, extends.mark)
        return merged
