"""Predicts what a migration makes of a project's data and services; `report` puts it into words.

The deployment's own rules have decided about the project's paths (`path_decision`).
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

import msgspec

from stack.compose.types import Mount, Port, Service, Volume
from stack.engine_api.anonymous_volumes import anonymous_name
from stack.engine_api.host_paths import may_hold_data, normal_path
from stack.engine_api.port_limits import Membership, port_limit, port_policy
from stack.engine_api.well_known import MANUAL_JOB_LABEL, SCRATCH
from stack.features.migrate.containers import Container
from stack.features.migrate.facts import DecidedMount, Facts, PathKind
from stack.features.migrate.open_databases import closes_in_cluster
from stack.project_files.uses import Use, uses_in
from stack.translate.object_names import full_name, scoped

Kind = Literal["named", "remote", "anonymous"] | PathKind
"""What a mount is, and so what becomes of it.

"remote" is a volume with a driver or device. A "directory" of the project has data and is taken
over in place. A "file" is copied once, as is a directory that cannot be taken over or sent. An
"empty" path may get data, and an "editable" one has only the project's files and may be written.
The files of a "sent" path are only read. A "host" path stays a bind mount.
"""

_WITH_DATA: Final = ("named", "anonymous", "directory", "file", "empty")


class MountPoint(NamedTuple):
    """Where a service mounts something; `source` is the path or volume in the compose file."""

    service: str
    source: str
    target: str
    is_written: bool


class Storage(msgspec.Struct, frozen=True, kw_only=True):
    """A volume or a mounted path.

    `shown` is its name in the compose file, and `volume` that in the cluster, if it has one. A
    path of the server that `is_held` keeps its services there, even if they only read it.
    """

    kind: Kind
    shown: str
    volume: str = ""
    places: tuple[MountPoint, ...] = ()
    has_backups: bool = False
    is_scratch: bool = False
    is_held: bool = False

    @property
    def has_data(self) -> bool:
        """Whether it is a volume that is lost with its node."""
        return self.kind in _WITH_DATA and not self.is_scratch

    @property
    def is_binding(self) -> bool:
        """Whether its services must run on one node."""
        if self.kind == "host":
            is_written = any(one.is_written for one in self.places)
            return self.is_held or (is_written and may_hold_data(self.shown))
        return self.has_data or self.kind == "editable"


class ColocatedServices(NamedTuple):
    """Services that run on one node, and the storage that keeps them there."""

    services: tuple[str, ...]
    storage: tuple[Storage, ...]


class AnonymousVolume(msgspec.Struct, frozen=True, kw_only=True):
    """An anonymous volume `old` of Compose, and the volume `new` of its slot in the stack."""

    old: str
    new: str
    service: str  # with the stack's prefix
    slot: int
    target: str


class MigrationPlan(msgspec.Struct, frozen=True, kw_only=True):
    """What a migration does.

    Attributes:
        groups: every deployed service is in one. A group without storage can run on any node.
        left_out: the services that do not run, and are not deployed.
        scheduled_jobs: those of the file's ``jobs`` that the server's Docker Engine may start.
        front: the services that visitors reach, and the built ones directly behind them.
        longest_stop_s: how long stopping takes if all containers have to be killed.
    """

    storage: tuple[Storage, ...]
    groups: tuple[ColocatedServices, ...]
    left_out: tuple[str, ...]
    scheduled_jobs: tuple[str, ...]
    ports: tuple[int, ...]
    front: tuple[str, ...]
    longest_stop_s: int


def make_plan(facts: Facts) -> MigrationPlan:
    """Return the plan for a project."""
    services = facts.services
    names = [one.name for one in services]
    storage = _merged([*_of_mounts(facts), *_of_anonymous(facts)])
    ports = {
        port.published
        for one in services
        for port in _public_ports(facts, one)
        if not closes_in_cluster(one, port)
    }
    jobs = (one for one in facts.compose.services if MANUAL_JOB_LABEL in one.deploy.labels)
    return MigrationPlan(
        storage=storage,
        groups=_groups(names, [one for one in storage if one.is_binding]),
        left_out=tuple(one.name for one in facts.compose.services if one.name not in names),
        scheduled_jobs=tuple(one.name for one in jobs if one.schedule),
        ports=tuple(sorted(ports - {0})),
        front=_front(facts),
        longest_stop_s=_longest_stop_s(facts),
    )


def anonymous_volumes(facts: Facts) -> Iterator[AnonymousVolume]:
    """Yield the anonymous volumes that containers may have written to."""
    for service in facts.services:
        name = scoped(facts.compose.name, service.name)
        first_slot = 0 if service.deploy.mode.startswith("global") else 1
        named = {normal_path(one.target) for one in service.mounts if one.source}
        for slot, container in enumerate(facts.containers_of(service.name), first_slot):
            for mount in container.mounts:
                if mount.is_anonymous and mount.is_written and mount.target not in named:
                    new = anonymous_name(name, slot, mount.target)
                    yield AnonymousVolume(
                        old=mount.source, new=new, service=name, slot=slot, target=mount.target
                    )


def data_files(facts: Facts) -> tuple[str, ...]:
    """Return the mounted single files that containers may have written, by their absolute paths.

    A deployment takes a text file or a tracked one for the project's, which the next checkout
    replaces. Here a file counts as data if it differs from git's. Without git, that holds for a
    binary file, and for a text file that is newer than a container which may write to it.
    """
    uses = [one for one in uses_in(facts.compose) if one.is_data and not one.is_on_hosts]
    return tuple(sorted({one.local for one in uses if _is_data_file(facts, one)}))


def in_start_order(
    containers: Sequence[Container], needs: Mapping[str, Mapping[str, str]]
) -> list[list[Container]]:
    """Group containers so that each group needs only earlier ones; `needs` is by service."""
    groups: list[list[Container]] = []
    waiting = list(containers)
    while waiting:
        names = {one.service for one in waiting}
        free = [one for one in waiting if names.isdisjoint(needs.get(one.service, ()))]
        groups.append(free or waiting)
        waiting = [one for one in waiting if one not in groups[-1]]
    return groups


def needs_of(facts: Facts) -> dict[str, dict[str, str]]:
    """Return, by service, the services that it depends on, each with its condition."""
    return {
        service.name: {name: one.condition for name, one in service.depends_on.items()}
        for service in facts.services
    }


def is_local(volume: Volume) -> bool:
    """Whether the files of a volume are in the engine's own directory."""
    return volume.driver in {"", "local"} and not (volume.driver_opts or {}).get("device")


def host_directory(volume: Volume) -> str:
    """Return the directory or disk of the server that a volume stands for; "" for other volumes."""
    device = (volume.driver_opts or {}).get("device", "")
    return device if is_device_of_host(device) else ""


def is_device_of_host(device: str) -> bool:
    """Whether the device of a volume is a path of its node, and no share of a file server."""
    return device.startswith("/") and not device.startswith("//")


def _is_data_file(facts: Facts, use: Use) -> bool:
    found = facts.paths[use.local]
    if found.kind not in {"text", "binary"} or use.path.is_on_hosts is False:
        return False
    if found.in_git != "unknown":
        return found.in_git == "other"
    containers = facts.containers_of(use.service.name)
    return found.kind == "binary" or any(found.changed_at > one.created_at for one in containers)


def _of_mounts(facts: Facts) -> Iterator[Storage]:
    for service in facts.services:
        for mount in service.mounts:
            decided = facts.decided.get((service.name, mount.target))
            if mount.type == "volume" and mount.source:
                found = _of_volume(facts, facts.compose.volumes[mount.source])
            elif decided is not None:
                yield from (_of_path(facts, service.name, mount, one) for one in decided)
                continue
            elif mount.type == "bind":
                found = Storage(kind="host", shown=normal_path(mount.source))
            else:
                continue
            place = MountPoint(
                service.name, found.shown, mount.target, is_written=not mount.read_only
            )
            yield msgspec.structs.replace(found, places=(place,))


def _of_volume(facts: Facts, volume: Volume) -> Storage:
    if directory := host_directory(volume):
        return Storage(kind="host", shown=directory)
    is_in_memory = (volume.driver_opts or {}).get("type") == "tmpfs"
    return Storage(
        kind="named" if is_local(volume) or is_in_memory else "remote",
        shown=volume.key,
        volume=full_name(facts.compose.name, volume),
        has_backups=bool(volume.policy.backups),
        is_scratch=volume.role == SCRATCH or is_in_memory,
    )


def _of_path(facts: Facts, service: str, mount: Mount, decided: DecidedMount) -> Storage:
    place = MountPoint(service, decided.source, decided.target, is_written=not mount.read_only)
    found = Storage(kind=decided.kind, shown=decided.shown, is_held=decided.is_held)
    if decided.volume is not None:
        found = _of_volume(facts, decided.volume)
    return msgspec.structs.replace(found, kind=decided.kind, shown=decided.shown, places=(place,))


def _of_anonymous(facts: Facts) -> Iterator[Storage]:
    for volume in anonymous_volumes(facts):
        service = volume.service.removeprefix(f"{facts.compose.name}_")
        yield Storage(
            kind="anonymous",
            shown=f"{volume.target} of {service}",
            volume=volume.new,
            places=(MountPoint(service, "", volume.target, is_written=True),),
        )


def _merged(mounted: Sequence[Storage]) -> tuple[Storage, ...]:
    """Return each storage once, with all its places."""
    merged: dict[str, Storage] = {}
    for one in mounted:
        key = one.volume or one.shown
        before = merged.get(key)
        if before is None:
            merged[key] = one
            continue
        merged[key] = msgspec.structs.replace(
            before,
            places=(*before.places, *one.places),
            has_backups=before.has_backups or one.has_backups,
        )
    return tuple(merged.values())


def _groups(services: Sequence[str], binding: Sequence[Storage]) -> tuple[ColocatedServices, ...]:
    """Join the services that share storage, directly or through others."""
    joined = {name: {name} for name in services}
    for storage in binding:
        members = set().union(*(joined[one.service] for one in storage.places))
        joined.update(dict.fromkeys(members, members))
    ordered = (tuple(one for one in services if one in joined[name]) for name in services)
    return tuple(
        ColocatedServices(names, tuple(one for one in binding if one.places[0].service in names))
        for names in dict.fromkeys(ordered)
    )


def _front(facts: Facts) -> tuple[str, ...]:
    """Return the services that visitors reach, and the built ones directly behind them."""
    reached = [one for one in facts.services if one.http or any(_public_ports(facts, one))]
    behind = {name for one in reached for name in one.depends_on}
    return tuple(
        one.name
        for one in facts.services
        if one in reached or (one.name in behind and one.image in facts.compose.built_images)
    )


def _public_ports(facts: Facts, service: Service) -> Iterator[Port]:
    """Yield the ports that neither their address nor the service's networks keep from visitors."""
    memberships = []
    for joined in service.networks:
        network = facts.compose.networks[joined.name]
        memberships.append(
            Membership(
                name=full_name(facts.compose.name, network),
                policy=port_policy(network.driver_opts, is_internal=network.internal),
                gw_priority=joined.settings.gw_priority,
                has_ipv6=bool(network.enable_ipv6),
            )
        )
    limit = port_limit(memberships)
    for port in service.ports:
        named = (port.host_ip,) if port.host_ip else ()
        addresses = limit.addresses(named) if limit else named
        if addresses is not None and not (addresses and all(map(_is_loopback, addresses))):
            yield port


def _is_loopback(address: str) -> bool:
    return address.startswith("127.") or address == "::1"


def _longest_stop_s(facts: Facts) -> int:
    live = [one for one in facts.containers if one.is_live]
    groups = in_start_order(live, needs_of(facts))
    return sum(max(one.grace_s for one in group) for group in groups)
