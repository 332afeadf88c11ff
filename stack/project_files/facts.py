"""Reads from the API's responses what the cluster knows of a stack and the paths of its project.

The table of paths is the cluster's record of what each mounted path has become. A path that travels
is sent read-only in a secret, and a volume that stands for a path holds its writable files. The
home of a volume or directory is the node with its current data.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

import msgspec

from stack.engine.payloads import Json, Named, Service, Task
from stack.engine_api.host_paths import PATH_LABEL, held_paths_in, normal_path
from stack.engine_api.packs import PACKS_LABEL
from stack.engine_api.path_records import Content, PathRecord
from stack.engine_api.project_files import TARGETS
from stack.engine_api.rollout_rules import UPDATING
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL, SHARED, VOLUME_LABEL
from stack.project_files.names import COPY, EMPTY
from stack.translate.braces import as_written, with_changed_values

_STARTING = ("new", "allocated", "pending", "assigned", "accepted", "preparing")


class Node(NamedTuple):
    """A node that has data."""

    id: str
    name: str


class Bind(NamedTuple):
    """A bind mount of a running service.

    `held_on` is the ID of the node to which the service's label of held paths ties the source, so
    that all tasks run there. It is "" if the label names none.
    """

    service: str
    target: str
    source: str
    is_written: bool
    held_on: str
    replicas: int

    @property
    def place(self) -> tuple[str, str]:
        """The service's name and the target."""
        return self.service, self.target


class Fill(NamedTuple):
    """A running service's mount of a volume that stands for a path.

    `archive` is the key of the archive that fills the volume, and `secret` the name of the secret
    with the running version of that archive. Both are "" if there is none.
    """

    service: str
    volume: str
    path: str
    is_written: bool
    archive: str
    secret: str


class KnownVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume that the cluster has.

    `directory` is the directory of a node that the volume has taken over, and uses without a copy.
    """

    path: str = ""  # of the project, if a label or a service says so
    content: Content = ""
    directory: str = ""
    is_shared: bool = False  # it was created for replicas to share

    @property
    def has_data(self) -> bool:
        """Whether containers have written to it, or may have."""
        return self.content in {"", "written"}


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """What the cluster knows of a stack; services are named without its prefix.

    `records` is None for a stack that is not in the table of paths.
    """

    records: tuple[PathRecord, ...] | None = None
    binds: tuple[Bind, ...] = ()
    fills: tuple[Fill, ...] = ()
    arriving: frozenset[str] = frozenset()  # the secrets that updates under way bring to tasks
    sent: Mapping[str, bool] = {}  # the read-only paths that travel, and whether they have files
    mounted: frozenset[str] = frozenset()  # the volumes and paths that services mount
    volumes: Mapping[str, KnownVolume] = {}  # all, by name
    homes: Mapping[str, Node] = {}  # of volumes by name, and of the stack's paths on hosts
    node_names: Mapping[str, str] = {}  # by ID, of the nodes that have data
    secrets: Mapping[str, Named] = {}  # by name; only if a service fills a volume
    written: frozenset[str] = frozenset()  # the paths on any node to which any stack has written
    others_data: tuple[PathRecord, ...] = ()  # the paths of other projects that have data on a node

    @property
    def manifests(self) -> dict[str, str]:
        """The digests of the manifests of packs, by the running secrets that name them."""
        running = {fill.secret for fill in self.fills} & self.secrets.keys()
        labels = {name: self.secrets[name]["Spec"].get("Labels") or {} for name in sorted(running)}
        return {name: one[PACKS_LABEL] for name, one in labels.items() if PACKS_LABEL in one}


def facts_of(
    stack: str, services: Iterable[Service], listing: Json, tasks: Iterable[Task] = ()
) -> Facts:
    """Read a stack's services and the list of volumes.

    A bind mount is left out if `tasks` were rejected because its source is missing, and no task can
    have used that source.
    """
    never_had = _missing_sources(tasks)
    binds: list[Bind] = []
    fills: list[Fill] = []
    arriving: set[str] = set()
    sent: dict[str, bool] = {}
    mounted: set[str] = set()
    for service in services:
        spec = with_changed_values(service["Spec"], as_written)
        name = spec["Name"].removeprefix(f"{stack}_")
        if (service.get("UpdateStatus") or {}).get("State") in UPDATING:
            arriving |= _secret_names(spec) - _secret_names(service.get("PreviousSpec") or {})
        for mounts, settings in _containers(spec):
            mounted |= {one["Source"] for one in mounts if one.get("Source")}
            found = _binds(name, spec, mounts)
            binds += (one for one in found if (service["ID"], one.source) not in never_had)
            fills += _fills(name, spec, mounts, settings)
            for one in settings.get("project_files", ()):
                sent[one["path"]] = not one["archive"].startswith(TARGETS + EMPTY)
    sent |= {one.path: True for one in fills if one.volume.startswith(f"{stack}_{COPY}")}
    with_data = [one for one in listing["Volumes"] if one["Use"] == "data" or "IsHome" in one]
    with_data += (one for one in listing.get("Paths", ()) if one["Stack"] == stack)
    directories = {
        name: [one for one in recorded_paths(name, listing) or () if one.directory]
        for name in listing.get("ProjectPaths") or ()
    }
    written = {one.directory for records in directories.values() for one in records}
    written |= {one["Directory"] for one in listing["Volumes"] if one.get("Directory")}
    written |= {one["Name"] for one in listing.get("Paths", ())}
    directories.pop(stack, None)
    return Facts(
        written=frozenset(written),
        others_data=tuple(one for records in directories.values() for one in records),
        records=recorded_paths(stack, listing),
        binds=tuple(binds),
        fills=tuple(fills),
        arriving=frozenset(arriving),
        sent=sent,
        mounted=frozenset(mounted),
        volumes=_volumes(stack, listing["Volumes"], fills),
        homes={one["Name"]: Node(one["NodeID"], one["Node"]) for one in with_data},
        node_names={one["NodeID"]: one["Node"] for one in (*listing["Volumes"], *with_data)},
    )


def recorded_paths(stack: str, listing: Json) -> tuple[PathRecord, ...] | None:
    """Return the records of a stack in the list of volumes; None if it is not in the table."""
    records = (listing.get("ProjectPaths") or {}).get(stack)
    return None if records is None else msgspec.convert(records, tuple[PathRecord, ...])


def _volumes(stack: str, listed: Iterable[Json], fills: Iterable[Fill]) -> dict[str, KnownVolume]:
    """Return the volumes by name. If several nodes list a name, the one with the data counts."""
    paths = {one.volume: one.path for one in fills if not one.volume.startswith(f"{stack}_{COPY}")}
    found: dict[str, KnownVolume] = {}
    for one in sorted(listed, key=_rank):
        labels = one.get("Labels") or {}
        label = labels.get(PATH_LABEL, "") if labels.get(NAMESPACE_LABEL) == stack else ""
        is_chosen_only = "Labels" not in one and not (one.get("IsMissing") or one.get("NodeState"))
        found[one["Name"]] = KnownVolume(
            path=paths.get(one["Name"], label),
            content=one.get("Content", "empty" if is_chosen_only else ""),
            directory=one.get("Directory", ""),
            is_shared=labels.get(VOLUME_LABEL) == SHARED,
        )
    return {name: KnownVolume(path=path, content="empty") for name, path in paths.items()} | found


def _rank(volume: Json) -> tuple[bool, bool, bool]:
    """Return a sort key that puts the volume with the current data last."""
    is_home = volume["Use"] == "data" or "IsHome" in volume
    return is_home, volume["Use"] != "copy", volume.get("Content", "") in {"", "written"}


def _missing_sources(tasks: Iterable[Task]) -> set[tuple[str, str]]:
    """Return pairs of a service's ID and a bind source that its tasks have never had.

    A task was rejected because the source is missing, and no other got past starting with it. The
    read-only mounts of tasks that were shut down do not count.
    """
    rejected = set()
    had = set()
    for task in (one for one in tasks if one["Status"]["State"] not in _STARTING):
        status = task["Status"]
        for mount in task["Spec"].get("ContainerSpec", {}).get("Mounts") or ():
            if status["State"] == "shutdown" and mount.get("ReadOnly"):
                continue
            key = task["ServiceID"], normal_path(mount.get("Source", ""))
            if status.get("Reason") == "no-bind-source":
                rejected.add(key)
            elif status["State"] != "rejected" or "Reason" in status:  # 0.7.0 stored no reason
                had.add(key)
    return rejected - had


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


def _secret_names(spec: Json) -> set[str]:
    container = spec.get("TaskTemplate", {}).get("ContainerSpec", {})
    return {one["SecretName"] for one in container.get("Secrets") or ()}


def _fills(name: str, spec: Json, mounts: Iterable[Json], settings: Json) -> Iterator[Fill]:
    references = spec["TaskTemplate"].get("ContainerSpec", {}).get("Secrets") or ()
    secrets = {(one.get("File") or {}).get("Name"): one["SecretName"] for one in references}
    written = {one.get("Source") for one in mounts if not one.get("ReadOnly")}
    for one in settings.get("volume_fills", ()):
        target = one.get("archive", "")
        yield Fill(
            service=name,
            volume=one["volume"],
            path=one["path"],
            is_written=one["volume"] in written,
            archive=target.removeprefix(TARGETS),
            secret=secrets.get(target, ""),
        )
