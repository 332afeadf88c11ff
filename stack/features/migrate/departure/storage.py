"""Decides where Compose finds the data and the files of a stack, for `plan`.

Volumes keep their names, and are not copied. The volume of a path such as ``./data`` is copied to
``project/data`` in the project's directory, unless it still is the directory that it has taken
over. *Places* are relative to the project's directory.
"""

import posixpath
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, Literal, NamedTuple

from cluster.model.volumes.volume import is_own
from stack.engine.payloads import Json
from stack.engine_api.host_paths import is_within
from stack.engine_api.well_known import SCRATCH, SHARED
from stack.features.migrate.departure.facts import ClusterFacts, stack_of
from stack.features.migrate.departure.replicas import Replica, role_of
from stack.project_files.names import COPY, volume_key
from stack.translate.json_members import member_at
from stack.translate.object_names import scoped

PROJECT: Final = "project"
"""Has the project's paths. Containers may serve it, so the compose file and secrets lie outside."""

Kind = Literal["volume", "new", "in place", "copied", "sent"]
"""What becomes of a volume.

| kind | Compose mounts |
|---|---|
| volume | the volume, as it is on the server or has been moved there |
| new | a volume that it creates: there is no data yet, or a file server has it |
| in place | the directory of the server that the volume has taken over |
| copied | a copy of the volume at the place of its path |
| sent | the files that the deployment has sent for the path, as no volume has data |
"""


class Storage(NamedTuple):
    """A volume of the stack.

    Attributes:
        path: of the project, if the volume stands for one.
        place: what Compose mounts for that path; it is absolute for the kind "in place".
        home: the entry of the node that has the data; None if there is none.
        left: the entries of other nodes with data of their own, which Compose does not get.
    """

    volume: str
    kind: Kind
    path: str = ""
    place: str = ""
    is_file: bool = False
    home: Json | None = None
    left: tuple[Json, ...] = ()


def storage_of(facts: ClusterFacts, replicas: Sequence[Replica]) -> dict[str, Storage]:
    """Return the storage of a stack by the names of its volumes."""
    per_node = _per_node_volumes(replicas)
    found = {one.volume: one for each in replicas for one in _of_replica(facts, each, per_node)}
    for name, one in found.items():
        if one.kind == "sent":
            found[name] = one._replace(place=place_of_files(one.path, list(found.values())))
    return dict(sorted(found.items()))


def place_of_files(path: str, storage: Sequence[Storage]) -> str:
    """Return the place for the files that a deployment has sent for a path.

    They must not replace what containers have written to a volume around them.
    """
    place = _place_of(path)
    if any(one.kind == "copied" and is_within(place, one.place) for one in storage):
        return f"sent/{place}"
    return place


def _per_node_volumes(replicas: Sequence[Replica]) -> set[str]:
    """Return the volumes of which each node has its own, for the replicas that run there."""
    mounters: Counter[tuple[str, str]] = Counter()  # by service and volume
    of_global = set()
    for replica in (one for one in replicas if not one.step):
        volumes = (one for one in replica.mounts if one["Type"] == "volume" and one.get("Source"))
        for name in {one["Source"] for one in volumes if role_of(one) != SHARED}:
            mounters[replica.full_name, name] += replica.count
            if not replica.slot:
                of_global.add(name)
    return of_global | {name for (_, name), count in mounters.items() if count > 1}


def _of_replica(facts: ClusterFacts, replica: Replica, per_node: set[str]) -> Iterator[Storage]:
    paths = {fill["volume"]: fill["path"] for fill in replica.settings.get("volume_fills", ())}
    for mount in replica.mounts:
        name = mount.get("Source", "")
        if mount["Type"] != "volume" or not name:
            continue
        found = _of_volume(facts, mount, is_per_node=name in per_node)
        if name in paths:
            found = _of_path(facts, found, stack_of(replica.service), paths[name])
        yield found
    for entry in replica.anonymous:
        yield Storage(entry["Name"], "volume", home=entry)


def _of_volume(facts: ClusterFacts, mount: Json, *, is_per_node: bool) -> Storage:
    name = mount["Source"]
    entries = [one for one in facts.entries_of(name) if one.get("Driver") or _is_away(one)]
    here = next(filter(facts.is_here, entries), None)
    driver = member_at(mount, "VolumeOptions.DriverConfig") or {}
    definitions = [(one.get("Driver", "local"), one.get("Options")) for one in entries]
    definitions.append((driver.get("Name", "local"), driver.get("Options")))
    is_remote = not all(is_own(*definition) for definition in definitions)
    if is_remote or role_of(mount) == SCRATCH:
        return Storage(name, "volume" if here else "new", home=here)
    home = facts.home_of(name)
    if home in entries and (home["Use"] == "data" or not is_per_node):
        return Storage(name, "volume", home=home)
    may_have_data = (one for one in entries if one.get("Content") not in {"empty", "given"})
    left = tuple(one for one in may_have_data if one is not here and one["Use"] != "copy")
    return Storage(name, "volume" if here else "new", home=here, left=left)


def _is_away(entry: Json) -> bool:
    """Whether a volume that its node does not report had data; otherwise no task has made it."""
    return bool(entry.get("IsMissing") or entry.get("NodeState"))


def _of_path(facts: ClusterFacts, volume: Storage, stack: str, path: str) -> Storage:
    key = volume_key(path, is_file=True)
    is_file = volume.volume in {scoped(stack, key), scoped(stack, COPY + key)}
    found = volume._replace(path=path, place=_place_of(path), is_file=is_file)
    home = volume.home
    if home is None or volume.volume.startswith(scoped(stack, COPY)):  # a copy may be outdated
        return found._replace(kind="sent", home=None)
    if facts.is_here(home) and home.get("Directory"):
        return found._replace(kind="in place", place=home["Directory"])
    return found._replace(kind="copied")


def _place_of(path: str) -> str:
    """Return ``project/x`` for ``x``, ``home/x`` for ``~/x``, ``outside-1/x`` for ``../x``."""
    parts = posixpath.normpath(path).split("/")
    levels = parts.count("..")
    if parts[0] == "~":
        parts = ["home", *parts[1:]]
    elif levels:
        parts = [f"outside-{levels}", *parts[levels:]]
    else:
        parts = [PROJECT, *parts]
    return posixpath.normpath("/".join(parts))
