"""Puts together what a stack becomes under Compose: its `replicas`, `storage` and files."""

import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

from stack.engine.payloads import Json, Network, stack_in
from stack.engine_api.project_files import TARGETS
from stack.engine_api.well_known import CONTAINER_NAME_LABEL, PREDEFINED_NETWORKS
from stack.features.migrate.departure.facts import ClusterFacts
from stack.features.migrate.departure.published_ports import PublishedPort, ports_of
from stack.features.migrate.departure.replicas import Replica, replicas_of
from stack.features.migrate.departure.storage import Storage, place_of_files, storage_of
from stack.translate.declared_networks import as_declared

COMPOSE_FILE: Final = "compose.yaml"

_SECRETS_DIRECTORY: Final = "/run/secrets"


class MountedFile(NamedTuple):
    """A secret, a config or a read-only path that a replica has at `target`.

    Each replica gets its own copy of a secret or config, since Compose cannot give one file
    different owners. `place` is relative to the project's directory.
    """

    kind: Literal["secrets", "configs", "path"]
    target: str
    place: str
    is_template: bool = False


@dataclass(frozen=True)
class StackPlan:
    """A stack as a project of Compose in a `directory` of the server.

    The `earlier` stacks return together with it, and get what only one project can have.
    """

    stack: str
    directory: str
    facts: ClusterFacts
    replicas: Sequence[Replica]
    storage: Mapping[str, Storage]
    earlier: Sequence[str] = ()

    def container_name(self, replica: Replica) -> str:
        """Return the ``container_name`` of a replica; "" if it has none that is free."""
        name = replica.spec["Labels"].get(CONTAINER_NAME_LABEL, "")
        if replica.step or replica.slot > 1 or replica.count > 1:
            return ""
        stacks = (*self.earlier, self.stack)
        specs = (one["Spec"] for stack in stacks for one in self.facts.services_of(stack))
        first = next((one for one in specs if one["Labels"].get(CONTAINER_NAME_LABEL) == name), {})
        is_free = self.facts.containers.get(name, self.stack) == self.stack
        return str(name) if is_free and first.get("Name") == replica.full_name else ""

    def files_of(self, replica: Replica) -> Iterator[MountedFile]:
        """Yield the files that the cluster gives a replica."""
        for reference in replica.container.get("Secrets") or ():
            if not reference["File"]["Name"].startswith(TARGETS):  # an archive of paths
                target = posixpath.join(_SECRETS_DIRECTORY, reference["File"]["Name"])
                is_template = reference["SecretID"] in self.facts.templates
                place = posixpath.join("secrets", replica.name, _file_name(target))
                yield MountedFile("secrets", target, place, is_template)
        for reference in replica.container.get("Configs") or ():
            if reference.get("File"):
                target = posixpath.join("/", reference["File"]["Name"])
                is_template = reference["ConfigID"] in self.facts.templates
                place = posixpath.join("configs", replica.name, _file_name(target))
                yield MountedFile("configs", target, place, is_template)
        for file in replica.settings.get("project_files", ()):
            path = posixpath.join(file["path"], file.get("subpath", ""))
            place = place_of_files(path, list(self.storage.values()))
            yield MountedFile("path", file["target"], place)

    def networks_of(self, replica: Replica) -> Iterator[tuple[Network, Json]]:
        """Yield the cluster's networks that a replica has joined, each with its attachment."""
        declared = as_declared(self.facts.networks, (one.spec for one in self.replicas))
        by_id = {one["Id"]: one for one in declared}
        for attachment in attachments_of(replica.spec):
            network = by_id.get(attachment["Target"])
            if network is not None and network["Name"] not in PREDEFINED_NETWORKS:
                yield network, attachment

    def ports_of(self, replica: Replica) -> Iterator[PublishedPort]:
        """Yield the ports that a replica has under Compose."""
        return ports_of(self.facts, replica, [one for one, _ in self.networks_of(replica)])

    def shared_networks(self) -> dict[str, Network]:
        """Return by name the networks that the stack has joined, and that are not its own."""
        joined = (network for one in self.replicas for network, _ in self.networks_of(one))
        return {one["Name"]: one for one in joined if stack_in(one) != self.stack}

    def moved(self) -> list[Storage]:
        """Return the storage that has to be moved to the server."""
        return [
            one for one in self.storage.values() if one.home and not self.facts.is_here(one.home)
        ]

    def host_paths(self) -> set[str]:
        """Return the absolute paths that the services mount."""
        mounts = (mount for replica in self.replicas for mount in replica.mounts)
        return {mount["Source"] for mount in mounts if mount["Type"] == "bind"}


def make_plans(facts: ClusterFacts, stacks: Collection[str], parent: str) -> list[StackPlan]:
    """Return the plans of the stacks that return together."""
    names = sorted(stacks)
    return [make_plan(facts, name, parent, names[:number]) for number, name in enumerate(names)]


def make_plan(
    facts: ClusterFacts, stack: str, parent: str, earlier: Sequence[str] = ()
) -> StackPlan:
    """Return the plan of a stack whose project is to be a directory of `parent`."""
    replicas = replicas_of(facts, stack)
    directory = posixpath.join(parent, stack)
    return StackPlan(stack, directory, facts, replicas, storage_of(facts, replicas), earlier)


def attachments_of(spec: Json) -> list[Json]:
    """Return the networks of a service's spec, which older Docker clients put in another place."""
    return list(spec["TaskTemplate"].get("Networks") or spec.get("Networks") or ())


def _file_name(target: str) -> str:
    """Return a relative path for a target, which for a usual secret is only its name."""
    return posixpath.normpath(target).removeprefix(f"{_SECRETS_DIRECTORY}/").lstrip("/")
