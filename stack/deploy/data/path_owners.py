"""Reports whether each mounted path of a stack belongs to the project, the cluster or a host.

The answer comes from the stack's table of paths and from the volumes that the nodes report.

The table records what each mounted path has become. A path belongs to the project while it has only
the project's files, to the cluster if its volume may have other data, and to a host if it is a bind
mount.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import Literal

import msgspec

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.path_records import PathRecord
from stack.engine_api.project_files import shown_path
from stack.errors import EngineError
from stack.translate.object_names import scoped
lazy from stack.project_files.facts import Facts, facts_of  # other stacks do not need it

Owner = Literal["project", "cluster", "host"]


class OwnedPath(msgspec.Struct, frozen=True):
    """A path of a project, its owner, where its files are, and the services that mount it."""

    path: str
    owner: Owner
    place: str
    services: tuple[str, ...]

    def as_json(self) -> Json:
        """Return it as ``stack status`` shows it in JSON."""
        return {"path": self.path, "owner": self.owner, "place": self.place}

    def __str__(self) -> str:
        return f"{self.path} belongs to the {self.owner}: {self.place}"


def owned_paths(client: EngineClient, stack: str) -> list[OwnedPath]:
    """Return the paths that services mount, and those that still have data."""
    with suppress(EngineError):  # Docker Swarm has no such list
        listing = client.volumes()
        if (listing.get("ProjectPaths") or {}).get(stack):
            facts = facts_of(stack, client.stack_services(stack), listing)
            found = (_owned(stack, one, facts) for one in facts.records or ())
            return [one for one in found if one is not None]
    return []


def _owned(stack: str, record: PathRecord, facts: Facts) -> OwnedPath | None:
    """Describe a path by how the services mount it now; None if it is unused and has no data.

    The record alone does not tell, as a rollback may have changed the mounts since.
    """
    path = shown_path(record.path)
    services = _names(stack, (one.partition(":")[0] for one in record.mounts))
    volume = facts.volumes.get(record.volume)
    is_bound = record.directory in facts.mounted
    is_mounted = record.volume in facts.mounted
    if record.path in facts.sent and not is_mounted:
        return OwnedPath(path, "project", "read-only files on any node", services)
    if is_bound or (record.kind == "bind" and not is_mounted):
        place = f"a bind mount of {record.directory}{_on(facts, record.directory)}"
        return OwnedPath(path, "host", place, services)
    if volume is None or not (is_mounted or volume.has_data):
        return None
    place = f"volume {record.volume}{_on(facts, record.volume)}"
    if volume.directory:
        place += f", in {volume.directory}"
    if not is_mounted:
        return OwnedPath(path, "cluster", f"{place}, which no service mounts", ())
    if volume.content == "given":
        return OwnedPath(path, "project", f"{place}, to which no container has written", services)
    return OwnedPath(path, "cluster", place, services)


def _on(facts: Facts, name: str) -> str:
    """Return " on NODE" for a volume or directory whose node is known, and "" otherwise."""
    home = facts.homes.get(name)
    return f" on {home.name}" if home else ""


def _names(stack: str, services: Iterable[str]) -> tuple[str, ...]:
    return tuple(scoped(stack, one) for one in services)
