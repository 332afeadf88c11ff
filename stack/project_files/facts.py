"""Tells from the API's responses what a stack uses, or has used, for the paths of its project."""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

import msgspec

from stack.engine.payloads import Json, Service, Task
from stack.engine_api.host_paths import PATH_LABEL, held_paths_in, normal_path
from stack.engine_api.project_files import TARGETS
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL, SHARED, VOLUME_LABEL
from stack.project_files.names import EMPTY

_NO_PATH = "bind source path does not exist"
_STARTING = ("new", "allocated", "pending", "assigned", "accepted", "preparing")


class Node(NamedTuple):
    """A node that has data."""

    id: str
    name: str


class Bind(NamedTuple):
    """A bind mount of a running service; `held_on` is the node that its label names for it."""

    service: str
    target: str
    source: str
    is_written: bool
    held_on: str
    replicas: int


class Fill(NamedTuple):
    """A running service's mount of a volume that stands for a path.

    `archive` is the key of the files that it is filled with, and `secret` their version's name.
    """

    service: str
    volume: str
    path: str
    is_written: bool
    archive: str
    secret: str


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """What the cluster knows of a stack; services are named without its prefix."""

    binds: tuple[Bind, ...] = ()
    fills: tuple[Fill, ...] = ()
    sent: Mapping[str, bool] = {}  # the read-only paths that travel, and whether they have files
    mounted: frozenset[str] = frozenset()  # the volumes and paths that services mount
    in_volumes: frozenset[str] = frozenset()  # the paths that they have in volumes
    volumes: Mapping[str, str] = {}  # all by name, with the path that a label says, if any
    shared: frozenset[str] = frozenset()  # those that were made with that role
    homes: Mapping[str, Node] = {}  # of volumes by name, and of the stack's paths on hosts


def facts_of(
    stack: str, services: Iterable[Service], listing: Json, tasks: Iterable[Task] = ()
) -> Facts:
    """Read a stack's services and the list of volumes.

    A bind mount that `tasks` were rejected with counts if another has it, or could write to it.
    """
    unused: dict[tuple[str, str], bool] = {}  # by service and source
    for task in (one for one in tasks if one["Status"]["State"] not in _STARTING):
        for mount in task["Spec"].get("ContainerSpec", {}).get("Mounts") or ():
            if task["Status"]["State"] != "shutdown" or not mount.get("ReadOnly"):
                key = task["ServiceID"], normal_path(mount.get("Source", ""))
                unused[key] = unused.get(key, True) and _NO_PATH in task["Status"].get("Err", "")
    binds: list[Bind] = []
    fills: list[Fill] = []
    sent: dict[str, bool] = {}
    mounted: set[str] = set()
    in_volumes: set[str] = set()
    for service in services:
        spec = service["Spec"]
        name = spec["Name"].removeprefix(f"{stack}_")
        references = spec["TaskTemplate"].get("ContainerSpec", {}).get("Secrets") or ()
        secrets = {(one.get("File") or {}).get("Name"): one["SecretName"] for one in references}
        for mounts, settings in _containers(spec):
            mounted |= {one.get("Source", "") for one in mounts}
            found = _binds(name, spec, mounts)
            binds += (b for b in found if not unused.get((service["ID"], b.source)))
            for one in settings.get("project_files", ()):
                sent[one["path"]] = not one["archive"].startswith(TARGETS + EMPTY)
            written = {one.get("Source") for one in mounts if not one.get("ReadOnly")}
            for one in settings.get("volume_fills", ()):
                volume, target = one["volume"], one.get("archive", "")
                archive = target.removeprefix(TARGETS), secrets.get(target, "")
                fills.append(Fill(name, volume, one["path"], volume in written, *archive))
                options = (m.get("VolumeOptions") for m in mounts if m.get("Source") == volume)
                in_volumes |= {f"{one['path']}/{(o or {}).get('Subpath', '')}" for o in options}
    volumes = {one["Name"]: "" for one in listing["Volumes"]}
    labels = [(one["Name"], one.get("Labels") or {}) for one in listing["Volumes"]]
    volumes |= {n: of.get(PATH_LABEL, "") for n, of in labels if of.get(NAMESPACE_LABEL) == stack}
    data = [one for one in listing["Volumes"] if one["Use"] == "data"]
    data += (one for one in listing.get("Paths", ()) if one["Stack"] == stack)
    return Facts(
        binds=tuple(binds),
        fills=tuple(fills),
        sent=sent,
        mounted=frozenset(mounted),
        in_volumes=frozenset(in_volumes),
        volumes=volumes | {one.volume: one.path for one in fills},
        shared=frozenset(name for name, of in labels if of.get(VOLUME_LABEL) == SHARED),
        homes={one["Name"]: Node(one["NodeID"], one["Node"]) for one in data},
    )


def _containers(spec: Json) -> Iterator[tuple[list[Json], Json]]:
    """Yield the mounts and further settings of a service's container, and of each of its steps."""
    mounts = spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or []
    document = msgspec.json.decode((spec.get("Labels") or {}).get(EXTENSION_LABEL) or "{}")
    yield mounts, document.get("container") or {}
    for step in document.get("pre_start") or ():
        own = (step.get("template") or {}).get("ContainerSpec") or {}
        yield own.get("Mounts", mounts) or [], step.get("container") or {}


def _binds(name: str, spec: Json, mounts: Iterable[Json]) -> Iterator[Bind]:
    held = held_paths_in(spec.get("Labels"))
    replicas = (spec["Mode"].get("Replicated") or {}).get("Replicas", 1)
    for mount in mounts:
        source = normal_path(mount.get("Source", ""))
        if mount.get("Type") == "bind":
            is_written = not mount.get("ReadOnly")
            yield Bind(name, mount["Target"], source, is_written, held.get(source, ""), replicas)
