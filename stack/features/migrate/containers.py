"""Describes the containers of a Compose project, from what the engine shows of them.

A `Container` has what is needed to stop it and to start it again, and is stored in the migration's
`record`. So it has no variables: those are in `Settings`, which stay in memory.
"""

import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

import msgspec

from stack.engine.payloads import Json
from stack.engine_api.host_paths import is_within, normal_path

PROJECT_LABEL: Final = "com.docker.compose.project"
ONE_OFF_LABEL: Final = "com.docker.compose.oneoff"
"""Only Compose's own containers have it. Others may inherit `PROJECT_LABEL` from their image."""

_SERVICE_LABEL: Final = "com.docker.compose.service"
_NUMBER_LABEL: Final = "com.docker.compose.container-number"
_GENERATED_NAME: Final = re.compile("[0-9a-f]{64}")
_LIVE: Final = ("running", "paused", "restarting")
_KEPT_OF_ENDPOINTS: Final = ("Aliases", "IPAMConfig", "Links", "DriverOpts")

DEFAULT_GRACE_S: Final = 10
"""How long the engine lets a container stop, unless the container says otherwise."""


class Mounted(msgspec.Struct, frozen=True, kw_only=True):
    """A bind mount or a volume of a container; `source` is the path or the volume's name."""

    is_volume: bool
    source: str
    target: str
    is_written: bool

    @property
    def is_anonymous(self) -> bool:
        """Whether it is a volume that the engine has named."""
        return self.is_volume and bool(_GENERATED_NAME.fullmatch(self.source))


class Container(msgspec.Struct, frozen=True, kw_only=True):
    """A container as it was before the migration.

    `networks` has, by network name, the settings with which it is connected again. `image_id`
    is that of an equal image if a build has replaced the container's own (`running_images`).
    """

    id: str
    name: str
    project: str = ""
    service: str = ""
    number: int = 1
    is_one_off: bool = False
    state: str = "running"
    health: str = ""
    created_at: str = ""  # in UTC, such as "2026-12-30T05:00:00.123Z"
    image_id: str = ""
    restart_policy: Json = {}
    grace_s: int = DEFAULT_GRACE_S
    mounts: tuple[Mounted, ...] = ()
    networks: Mapping[str, Json] = {}
    published: tuple[str, ...] = ()  # ports of the server, such as "80/tcp"

    @property
    def is_live(self) -> bool:
        """Whether it has a process, or is about to get one."""
        return self.state in _LIVE


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """What a container or an image runs with, as far as it is compared with the compose files.

    A port is written as ``ADDRESS:PUBLISHED:TARGET/PROTOCOL``, with "" for what is not chosen.
    """

    image: str = ""
    environment: Mapping[str, str] = {}
    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()
    user: str = ""
    working_dir: str = ""
    hostname: str = ""
    health_test: tuple[str, ...] = ()
    labels: Mapping[str, str] = {}
    ports: frozenset[str] = frozenset()
    extra_hosts: frozenset[tuple[str, str]] = frozenset()  # names with their addresses

    def __repr__(self) -> str:
        """Omit the values."""
        return f"Settings({self.image!r})"


class MountedFile(NamedTuple):
    """A file of the server that a container mounts."""

    container_id: str
    source: str
    target: str


def carried_files(containers: Iterable[Container], paths: Collection[str]) -> Iterator[MountedFile]:
    """Yield the mounts of those `paths` whose only SQLite log would be in one container."""
    live = [container for container in containers if container.is_live]
    written = [(each, mount) for each in live for mount in each.mounts if mount.is_written]
    for container, mount in written:
        if mount.source not in paths:
            continue
        writers = sum(is_within(mount.source, other.source) for _, other in written)
        directory = posixpath.dirname(mount.target)
        if writers == 1 and not any(is_within(directory, one.target) for one in container.mounts):
            yield MountedFile(container.id, mount.source, mount.target)


def project_of(shown: Json) -> str:
    """Return the Compose project of an inspected container; "" if Compose has not made it."""
    labels = shown["Config"].get("Labels") or {}
    return str(labels.get(PROJECT_LABEL, "")) if ONE_OFF_LABEL in labels else ""


def container_of(shown: Json) -> Container:
    """Read an inspected container."""
    config = shown["Config"]
    labels = config.get("Labels") or {}
    state = shown["State"]
    endpoints = shown["NetworkSettings"].get("Networks") or {}
    grace_s = config.get("StopTimeout")
    return Container(
        id=shown["Id"],
        name=shown["Name"].removeprefix("/"),
        project=project_of(shown),
        service=labels.get(_SERVICE_LABEL, ""),
        number=int(labels.get(_NUMBER_LABEL) or 1),
        is_one_off=labels.get(ONE_OFF_LABEL, "").lower() == "true",
        state=state["Status"],
        health=(state.get("Health") or {}).get("Status", ""),
        created_at=shown["Created"],
        image_id=shown["Image"],
        restart_policy=shown["HostConfig"].get("RestartPolicy") or {},
        grace_s=DEFAULT_GRACE_S if grace_s is None else grace_s,
        mounts=_mounts(shown.get("Mounts") or ()),
        published=tuple(
            f"{one.get('HostPort')}/{target.partition('/')[2]}"
            for target, bindings in (shown["HostConfig"].get("PortBindings") or {}).items()
            for one in bindings or ()
        ),
        networks={
            name: {key: endpoint.get(key) for key in _KEPT_OF_ENDPOINTS}
            for name, endpoint in endpoints.items()
        },
    )


def settings_of(shown: Json) -> Settings:
    """Read an inspected container or image."""
    config = shown.get("Config") or {}
    variables = (text.partition("=") for text in config.get("Env") or ())
    of_host = shown.get("HostConfig") or {}
    hosts = (text.partition(":") for text in of_host.get("ExtraHosts") or ())
    bindings = of_host.get("PortBindings") or {}
    return Settings(
        image=config.get("Image", ""),
        environment={name: value for name, has_value, value in variables if has_value},
        entrypoint=tuple(config.get("Entrypoint") or ()),
        command=tuple(config.get("Cmd") or ()),
        user=config.get("User", ""),
        working_dir=config.get("WorkingDir", ""),
        hostname=config.get("Hostname", ""),
        health_test=tuple((config.get("Healthcheck") or {}).get("Test") or ()),
        labels=config.get("Labels") or {},
        extra_hosts=frozenset((name, address.strip("[]")) for name, _, address in hosts),
        ports=frozenset(
            port_text(one.get("HostIp", ""), one.get("HostPort", ""), target)
            for target, published in bindings.items()
            for one in published or ()
        ),
    )


def port_text(address: str, published: str, target: str) -> str:
    """Return a port for `Settings`; `target` is such as "80/tcp"."""
    chosen_address = "" if address == "0.0.0.0" else address  # noqa: S104 - nothing listens here
    chosen_port = "" if published == "0" else published
    return f"{chosen_address}:{chosen_port}:{target}"


def _mounts(shown: Iterable[Json]) -> tuple[Mounted, ...]:
    mounts = (
        Mounted(
            is_volume=one["Type"] == "volume",
            source=one["Name"] if one["Type"] == "volume" else normal_path(one["Source"]),
            target=normal_path(one["Destination"]),
            is_written=one["RW"],
        )
        for one in shown
        if one["Type"] in {"volume", "bind"}
    )
    return tuple(sorted(mounts, key=lambda one: one.target))
