"""Holds what is known of a server and its Compose project. `survey` collects it."""

from collections.abc import Mapping
from typing import Literal, NamedTuple

import msgspec

from stack.compose.types import Compose, Service, Volume
from stack.features.migrate.containers import Container, Settings

PathKind = Literal["directory", "file", "empty", "editable", "sent", "host"]
"""What a deployment makes of a path; `plan.Kind` explains the words."""


class PathFacts(msgspec.Struct, frozen=True, kw_only=True):
    """A mounted path of the project on the server.

    An "empty" path is missing, or a directory without files. `in_git` says whether git tracks all
    its files as they are; that is "unknown" outside of a checkout. `changed_at` is a time in UTC,
    such as "2026-12-30T05:00:00".
    """

    kind: Literal["empty", "directory", "text", "binary", "special"]
    in_git: Literal["same", "other", "unknown"] = "unknown"
    changed_at: str = ""


class DecidedMount(msgspec.Struct, frozen=True, kw_only=True):
    """A mount that a deployment makes for the path `source` of the project.

    `shown` is that path, or the one around it whose volume or bind mount it shares. A bind mount
    that `is_held` keeps its services on the server.
    """

    kind: PathKind
    shown: str
    source: str
    target: str
    volume: Volume | None = None
    is_held: bool = False


class Driver(msgspec.Struct, frozen=True):
    """The driver of a volume or network, and its options."""

    name: str
    options: Mapping[str, str]

    def __repr__(self) -> str:
        """Omit the options, which may have a password."""
        return f"Driver({self.name!r})"


class Binding(NamedTuple):
    """A port that the engine has published at an `address` of the server."""

    address: str
    published: int
    target: int
    protocol: str
    gateways: Mapping[str, str]  # by the container's addresses


class PortProtection(msgspec.Struct, frozen=True, kw_only=True):
    """What decides who reaches the ports of a project.

    Attributes:
        bindings: those of the running containers, by their IDs.
        listings: the table filter by IP version, if the owner has rules in DOCKER-USER.
        devices: those of the server, by their addresses.
    """

    bindings: Mapping[str, tuple[Binding, ...]] = {}
    listings: Mapping[int, str] = {}
    devices: Mapping[str, str] = {}


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """A Compose project on a server.

    Attributes:
        compose: the project as its files describe it.
        directory: the project's directory.
        containers: the project's containers, whether they run or not.
        others: all other containers of the server.
        settings: those of containers and images, by their IDs.
        written: by container ID, the files that were written outside of mounts.
        written_at_start: those of them that nothing has changed since the container's start.
        paths: the mounted paths of the project, by their absolute names.
        decided: by service and target, what takes the place of each mount of such a path.
        refusals: the paths and images that cannot be deployed, each with its way out.
        path_warnings: the deployment's warnings about the paths.
        without_image: the IDs of the containers whose image the engine no longer has.
        volume_drivers: those of the containers' volumes, by name.
        network_drivers: those of the containers' networks, by name.
        other_files: by container ID, the targets of configs and secrets with another content.
        filled: the anonymous volumes of stopped containers that have files.
        files: the compose files, in their order.
        env_files: those that Compose was given with ``--env-file``.
        profiles: the profiles that enable the running services.
        starters: the systemd units and crontabs that start the project.
        protection: the published ports, and the server's rules for them.
    """

    compose: Compose
    directory: str
    containers: tuple[Container, ...]
    others: tuple[Container, ...] = ()
    settings: Mapping[str, Settings] = {}
    written: Mapping[str, tuple[str, ...]] = {}
    written_at_start: Mapping[str, frozenset[str]] = {}
    paths: Mapping[str, PathFacts] = {}
    decided: Mapping[tuple[str, str], tuple[DecidedMount, ...]] = {}
    refusals: tuple[str, ...] = ()
    path_warnings: tuple[str, ...] = ()
    without_image: frozenset[str] = frozenset()
    volume_drivers: Mapping[str, Driver] = {}
    network_drivers: Mapping[str, Driver] = {}
    other_files: Mapping[str, tuple[str, ...]] = {}
    filled: frozenset[str] = frozenset()
    files: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    starters: tuple[str, ...] = ()
    protection: PortProtection = PortProtection()

    @property
    def services(self) -> list[Service]:
        """The services that are deployed: those that run, and those that they depend on."""
        by_name = {one.name: one for one in self.compose.services}
        names = [name for name in by_name if any(one.is_live for one in self.containers_of(name))]
        for name in names:  # the loop also visits the names that it appends
            needed = (key for key, one in by_name[name].depends_on.items() if one.required)
            names += [key for key in needed if key in by_name and key not in names]
        return [one for one in self.compose.services if one.name in names]

    def containers_of(self, service: str) -> list[Container]:
        """Return the containers of a service by their numbers: the live ones, if there are any."""
        own = [one for one in self.containers if one.service == service and not one.is_one_off]
        live = [one for one in own if one.is_live]
        return sorted(live or own, key=lambda one: one.number)
