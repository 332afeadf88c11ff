"""Gives the rules of ``stack check`` access to the merged compose files, with file and line.

Rules use this tree and not the typed model, because the loader rejects many projects that are not
ready for a cluster, and because every finding needs a line.  So values of a wrong type are ignored
here; the loader reports them.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from typing import Protocol

import msgspec

from stack.compose.tree import EMPTY, Mapping, Mark, Node, Scalar, is_null
from stack.engine_api.databases import is_database
from stack.engine_api.port_limits import Membership, PortLimit, port_limit, port_policy
from stack.engine_api.wording import counted

ReadFile = Callable[[str], bytes | None]
_NUMBER = re.compile(r"[0-9]{1,19}")
_PORTS = re.compile(r"([0-9]{1,5})-([0-9]{1,5})")


class ReadSettings(Protocol):
    """Reads the configuration files at a mounted path."""

    def __call__(self, path: str, /, *, is_of_project: bool) -> Iterable[tuple[str, str]]:
        """Return the path and the text of each file."""
        ...


class KeyLocation(msgspec.Struct, frozen=True):
    """A place in a project: the path of keys, and the file and line."""

    path: str
    mark: Mark


class Section:
    """A mapping of the tree with its place; a missing one is an empty part."""

    def __init__(self, node: Node | None, place: KeyLocation) -> None:
        self.node = node if isinstance(node, Mapping) else EMPTY
        self.place = place

    def get(self, key: str) -> Node | None:
        """The value of a key; None if it is missing or null."""
        value = self.node.get(key)
        return None if is_null(value) else value

    def has(self, key: str) -> bool:
        """Whether the key has a value other than null."""
        return self.get(key) is not None

    def text(self, key: str) -> str:
        """A scalar as a string; "" if there is none."""
        return self.node.text_at(key)

    def number(self, key: str) -> int | None:
        """A non-negative integer, also from a string; None if there is none."""
        text = self.text(key)
        return int(text) if _NUMBER.fullmatch(text) else None

    def is_true(self, key: str) -> bool:
        """Whether a boolean is true."""
        return self.text(key).lower() in {"true", "yes", "on", "y"}

    def at(self, key: str) -> KeyLocation:
        """The place of a key, with the part's own line if the key is missing."""
        path = f"{self.place.path}.{key}" if self.place.path else key
        entry = self.node.entries.get(key)
        return KeyLocation(path, entry.key_mark if entry else self.place.mark)

    def below(self, key: str) -> Section:
        """The mapping under a key."""
        return Section(self.get(key), self.at(key))

    def children(self) -> Iterator[tuple[str, Section]]:
        """The mappings under all keys; other values are empty parts."""
        for name, entry in self.node.entries.items():
            if not name.startswith("x-"):
                yield name, Section(entry.value, self.at(name))

    def items(self, key: str) -> Iterator[Section]:
        """The mappings in a list."""
        for index, item in enumerate(self.node.items_at(key)):
            yield Section(item, KeyLocation(f"{self.at(key).path}[{index}]", item.mark))

    def texts(self, key: str) -> Iterator[tuple[str, KeyLocation]]:
        """The scalars in a list, or a single scalar, with their places."""
        value = self.get(key)
        if isinstance(value, Scalar):
            yield value.text, self.at(key)
        for index, item in enumerate(self.node.items_at(key)):
            if isinstance(item, Scalar):
                yield item.text, KeyLocation(f"{self.at(key).path}[{index}]", item.mark)


class ServicePart(Section):
    """A service."""

    def __init__(self, name: str, node: Node | None, place: KeyLocation) -> None:
        super().__init__(node, place)
        self.name = name
        self.deploy = self.below("deploy")
        self.port_limit: PortLimit | None = None  # of its networks, which the project knows

    @property
    def is_database(self) -> bool:
        """Whether its image and command are those of a database's server."""
        words = (*self.texts("entrypoint"), *self.texts("command"))
        return is_database(self.text("image"), [text for text, _ in words])

    @property
    def is_global(self) -> bool:
        """Whether the service runs one task on each node."""
        return self.deploy.text("mode") in {"global", "global-job"}

    @property
    def replicas(self) -> int:
        """The number of replicas; 1 for a global service."""
        if self.is_global:
            return 1
        wanted = self.deploy.number("replicas")
        if wanted is None:
            wanted = self.number("scale")
        return 1 if wanted is None else wanted

    @property
    def is_many(self) -> bool:
        """Whether more than one task runs at a time."""
        return self.is_global or self.replicas > 1

    @property
    def tasks(self) -> str:
        """The number of tasks, for messages."""
        if self.is_global:
            return "one task on every node"
        return counted(self.replicas, "task")

    @property
    def is_pinned(self) -> bool:
        """Whether the service has placement constraints."""
        return any(True for _ in self.deploy.below("placement").texts("constraints"))

    @property
    def most_per_node(self) -> int | None:
        """How many of its tasks one node can run; None for any number."""
        most = self.deploy.below("placement").number("max_replicas_per_node")
        return 1 if any(self.host_ports()) else most

    def addresses_of(self, port: Section) -> tuple[str, ...] | None:
        """The addresses of one of its ports: () for all, None if its networks close the port."""
        named = (port.text("host_ip"),) if port.text("host_ip") else ()
        return self.port_limit.addresses(named) if self.port_limit else named

    def open_ports(self) -> Iterator[Section]:
        """The entries of ``ports`` that its networks do not close."""
        return (port for port in self.items("ports") if self.addresses_of(port) is not None)

    def published_ports(self) -> Iterator[tuple[str, Section]]:
        """The published ports, such as "8080/tcp", with ranges expanded."""
        for port in self.open_ports():
            published = port.text("published")
            if published in {"", "0"}:
                continue
            protocol = port.text("protocol").lower() or "tcp"
            several = _PORTS.fullmatch(published)
            if several is None:
                yield f"{published}/{protocol}", port
                continue
            for number in range(int(several[1]), int(several[2]) + 1):
                yield f"{number}/{protocol}", port

    def host_ports(self) -> Iterator[tuple[str, Section]]:
        """The published ports in host mode."""
        return ((name, one) for name, one in self.published_ports() if one.text("mode") == "host")


class Project:
    """A project, and what is known about the cluster."""

    def __init__(
        self,
        root: Mapping,
        *,
        nodes: int | None = None,
        read_file: ReadFile,
        read_settings: ReadSettings = lambda _, **__: (),
    ) -> None:
        """Take the merged tree with short syntax expanded, and the number of nodes if known."""
        self.nodes = nodes
        self.read_file = read_file
        self.read_settings = read_settings
        self.root = Section(root, KeyLocation("", root.mark))
        self.services = [
            ServicePart(name, part.node, part.place)
            for name, part in self.root.below("services").children()
        ]
        self.networks = dict(self.root.below("networks").children())
        for service in self.services:
            joined = service.below("networks").children()
            service.port_limit = port_limit([self._membership(*one) for one in joined])
        self.volumes = dict(self.root.below("volumes").children())
        self._builders = {one.text("image"): one for one in self.services[::-1] if one.has("build")}
        self.awaited_jobs = {
            name
            for service in self.services
            for name, dependency in service.below("depends_on").children()
            if dependency.text("condition") == "service_completed_successfully"
        }

    def _membership(self, key: str, settings: Section) -> Membership:
        """A service's membership in a network; an external one counts as having no settings."""
        network = self.networks.get(key) or Section(None, settings.place)
        options = network.below("driver_opts")
        values = {name: options.text(name) for name in options.node.entries}
        priority = settings.text("gw_priority")
        return Membership(
            name=network.text("name") or key,
            policy=port_policy(values, is_internal=network.is_true("internal")),
            gw_priority=int(priority) if _NUMBER.fullmatch(priority.removeprefix("-")) else 0,
            has_ipv6=network.is_true("enable_ipv6"),
        )

    def build_of(self, service: ServicePart) -> Section:
        """The `build` that makes a service's image, which may be that of another service."""
        if not service.has("build") and service.has("image"):
            service = self._builders.get(service.text("image"), service)
        return service.below("build")
