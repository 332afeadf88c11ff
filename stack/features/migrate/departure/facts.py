"""Holds what a return to Compose knows of the cluster and the server; `survey` reads it."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from stack.deploy.waiting.task_status import by_age, has_ended, state_of
from stack.engine.payloads import Json, Network, Node, Service, Task, node_name, stack_in
from stack.engine_api import proxy
from stack.features.proxy.rules import ProxyOptions


class Front(NamedTuple):
    """The project on the server whose `service` is the Caddy for all domains there."""

    stack: str
    directory: str
    service: str


@dataclass(frozen=True)
class ClusterFacts:
    """The objects of all stacks, and the node on which Compose is to run.

    Attributes:
        volumes: an entry for each volume of each node.
        paths: an entry for each bind mount with data, which names its node.
        templates: the IDs of the secrets and configs that are templates.
        pushed: the digests of the images that users have pushed to the cluster.
        addresses: the IP addresses of the server.
        containers: the Compose project of each container of the server, by the container's name.
        front: None if no stack with domains has left to the server before.
        proxy_options: None if the cluster has no proxy, or one that was changed by hand.
        self_certified: the domains that the proxy serves with a certificate of the user.
    """

    node: Node
    services: Sequence[Service]
    tasks: Sequence[Task]
    networks: Sequence[Network]
    volumes: Sequence[Json]
    paths: Sequence[Json] = ()
    templates: frozenset[str] = frozenset()
    pushed: frozenset[str] = frozenset()
    addresses: frozenset[str] = frozenset()
    containers: Mapping[str, str] = field(default_factory=dict)
    front: Front | None = None
    proxy_options: ProxyOptions | None = None
    self_certified: frozenset[str] = frozenset()

    @property
    def proxy_service(self) -> Service | None:
        """The built-in reverse proxy, if it is deployed."""
        return next((one for one in self.services if one["Spec"]["Name"] == proxy.SERVICE), None)

    @property
    def server(self) -> str:
        """The name of the server's node."""
        return node_name(self.node)

    def services_of(self, stack: str) -> list[Service]:
        """Return the services of a stack in the order of their names."""
        own = (one for one in self.services if stack_of(one) == stack)
        return sorted(own, key=lambda one: str(one["Spec"]["Name"]))

    def tasks_of(self, service: Service) -> list[Task]:
        """Return the tasks of a service, with the oldest first."""
        return by_age(one for one in self.tasks if one.get("ServiceID") == service["ID"])

    def has_active_task(self, service: Service) -> bool:
        """Whether a service runs, or the cluster tries to run it."""
        return not all(map(has_ended, self.tasks_of(service)))

    def running_container(self, service: Service, slot: int) -> str:
        """Return the ID of a replica's container; "" if none runs.

        A global service has the slot 0, and its container on the server is preferred.
        """
        tasks = (one for one in self.tasks_of(service) if one.get("Slot", 0) == slot)
        running = [one for one in tasks if state_of(one) == "running"]
        if not slot:
            running.sort(key=lambda one: one.get("NodeID") == self.node["ID"])
        return str(running[-1]["Status"]["ContainerStatus"]["ContainerID"]) if running else ""

    def entries_of(self, volume: str) -> list[Json]:
        """Return the entries of the nodes that have a volume."""
        return [one for one in self.volumes if one["Name"] == volume]

    def home_of(self, volume: str) -> Json | None:
        """Return the entry with a volume's current data; None if each node has its own."""
        homes = (one for one in self.entries_of(volume) if one["Use"] == "data" or "IsHome" in one)
        return next(homes, None)

    def is_here(self, entry: Json) -> bool:
        """Whether an entry of `volumes` or `paths` is the server's."""
        return bool(entry["NodeID"] == self.node["ID"])


@dataclass(frozen=True)
class ServerFacts:
    """What the server has, as far as the plans need it.

    Attributes:
        has_compose: ``docker compose`` works there.
        projects: the Compose projects that have containers, except those of a migration.
        existing: those of the plans' absolute paths that exist.
        occupied: those of the plans' directories that are not empty.
        free_bytes: on the disk of these directories.
        complaints: by stack, why Compose refuses its file.
    """

    has_compose: bool
    projects: frozenset[str]
    existing: frozenset[str]
    occupied: frozenset[str]
    free_bytes: int
    complaints: Mapping[str, str]


def stack_of(service: Service) -> str:
    """Return the stack of a service; "" if it has none."""
    return stack_in(service["Spec"])


def node_names(entries: Iterable[Json]) -> str:
    """Return the nodes of some entries of volumes, for a message."""
    return ", ".join(sorted({one["Node"] for one in entries}))
