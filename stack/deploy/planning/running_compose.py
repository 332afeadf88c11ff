"""Finds the Compose project that a stack is to replace, so that a preview works while it runs.

Such a project has a network with the name of one of the stack's, on the node that the client talks
to. A deployment is refused until that network is gone (`stack.deploy.planning.stack_reader`).
"""

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Network
from stack.errors import EngineError
from stack.translate.stack_spec import StackSpec

_PROJECT_LABEL: Final = "com.docker.compose.project"


class RunningProject(NamedTuple):
    """A Compose project, with the networks and published ports that the stack needs too."""

    name: str
    networks: tuple[str, ...]
    ports: tuple[str, ...]  # such as "80/tcp"
    containers: frozenset[str]  # the names of those that run

    def note(self) -> str:
        """Return the sentence that a preview prints about the project."""
        held = [f"network {name}" for name in self.networks]
        held += (f"port {port}" for port in self.ports)
        return (
            f"the Compose project {self.name} still holds {', '.join(held)}, so a deployment has "
            "to wait: 'stack migrate' takes the project over, and 'docker compose down' "
            "(without -v) removes it"
        )

    def holds(self, names: Iterable[str]) -> bool:
        """Whether all these networks or containers are the project's."""
        return self.containers.union(self.networks).issuperset(names)


def project_of(network: Network) -> str:
    """Return the Compose project that has made a local network; "" for any other network."""
    if network.get("Scope") == "swarm":
        return ""
    return (network.get("Labels") or {}).get(_PROJECT_LABEL, "")


def running_projects(client: EngineClient, wanted: StackSpec) -> list[RunningProject]:
    """Return the Compose projects that have networks with the names of the stack's."""
    own = {request["Name"] for request in wanted.networks}
    networks: dict[str, list[str]] = {}
    for network in client.networks() if own else ():
        project = project_of(network)
        if project and network["Name"] in own:
            networks.setdefault(project, []).append(network["Name"])
    needed = set(_wanted_ports(wanted))
    projects = []
    for project, names in sorted(networks.items()):
        containers = _containers(client, project)
        ports = (port for port in _held_ports(containers) if port in needed)
        shown = (name.removeprefix("/") for one in containers for name in one["Names"])
        projects.append(
            RunningProject(
                name=project,
                networks=tuple(sorted(names)),
                ports=tuple(sorted(set(ports))),
                containers=frozenset(shown),
            )
        )
    return projects


def unexplained(
    warnings: Iterable[str], holders: Mapping[str, list[str]], projects: Sequence[RunningProject]
) -> list[str]:
    """Return the warnings that the notes about these projects do not replace.

    `holders` is as in `stack.deploy.trial.Verdict`.
    """
    explained = [
        text for text, names in holders.items() if any(project.holds(names) for project in projects)
    ]
    return [warning for warning in warnings if not any(text in warning for text in explained)]


def _wanted_ports(wanted: StackSpec) -> Iterator[str]:
    for service in wanted.services:
        for port in (service.get("EndpointSpec") or {}).get("Ports") or ():
            yield f"{port.get('PublishedPort')}/{port.get('Protocol') or 'tcp'}"


def _containers(client: EngineClient, project: str) -> list[Json]:
    """Return the running containers of a project; none if the caller may not list them."""
    query = {"filters": {"label": {f"{_PROJECT_LABEL}={project}": True}}}
    with contextlib.suppress(EngineError):
        return list(client.request("GET", "/containers/json", query))
    return []


def _held_ports(containers: Iterable[Json]) -> Iterator[str]:
    for container in containers:
        for port in container.get("Ports") or ():
            if "PublicPort" in port:
                yield f"{port['PublicPort']}/{port['Type']}"
