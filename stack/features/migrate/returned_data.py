"""Brings the data of a stack back to where the containers of Compose expect it, for `way_back`.

Volumes that have gone to other nodes are moved to the server. The volume of a project's path is
then copied to that path, unless it still is the directory itself (`path_copy`).
"""

import base64
import contextlib
import posixpath
import shutil
import zlib
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.connection import Connection
from stack.engine.payloads import Json
from stack.engine_api.host_paths import PATH_LABEL, is_within, normal_path
from stack.engine_api.project_files import Archive, pack_archive
from stack.engine_api.spare_volumes import original_name
from stack.engine_api.volume_markers import OUTDATED_FILES
from stack.engine_api.wording import format_size
from stack.errors import NotFound, StackError
from stack.features.migrate.anonymous_data import directory_of
from stack.features.migrate.containers import carried_files
from stack.features.migrate.path_copy import copy_back, unmark
from stack.features.migrate.record import Record
from stack.features.migrate.sqlite_logs import copy_logs_back, return_logs
from stack.features.volumes.transfers import move_volume
from stack.project_files.names import volume_key
from stack.translate.object_names import scoped

UNWRITTEN: Final = ("empty", "given")
"""What nodes report of a volume to which no container has written."""


class _PathVolume(NamedTuple):
    """A volume that stands for a path which containers of Compose mount."""

    name: str
    path: str  # relative to the project's directory
    local: str
    is_file: bool


def remove_returned(
    client: EngineClient, engine: Connection, stack: str, names: Collection[str]
) -> None:
    """Remove volumes from the server, with their spare copies; forget the stack's paths."""
    node_id = client.info()["Swarm"]["NodeID"]
    for one in client.volumes()["Volumes"]:
        is_spare = one["Use"] == "copy" or one.get("Content") in UNWRITTEN
        is_returned = one["NodeID"] == node_id or (is_spare and one.get("NodeState") == "ready")
        if original_name(one) in names and is_returned:
            with contextlib.suppress(NotFound):
                route = f"/stackyard/volumes/{one['Name']}"
                client.request("DELETE", route, {"node": one["NodeID"]})
    for name in names:  # the node may not have reported a new one yet
        with contextlib.suppress(NotFound):
            engine.request("DELETE", f"/volumes/{name}")
    client.request("PUT", f"/stackyard/project-paths/{stack}", body={"Paths": []})


class ReturnedData:
    """The data of one project; `client` is connected to the server's own node."""

    def __init__(self, client: EngineClient, engine: Connection, record: Record) -> None:
        self._client = client
        self._engine = engine
        self._record = record
        self._node_id: str = client.info()["Swarm"]["NodeID"]

    def move_here(self) -> None:
        """Move the volumes with data from other nodes to the server, while their services run."""
        mounts = (one for each in self._record.containers for one in each.mounts)
        names = {one.source for one in mounts if one.is_volume}
        names.update(one.new for one in self._record.anonymous)
        paths = {one.name: one for one in self._path_volumes()}
        for name in sorted(names | paths.keys()):
            home = self._home_of(name)  # a move takes other volumes along, so it is read anew
            if home is None or home["NodeID"] == self._node_id:
                continue
            has_data = home.get("Content") not in UNWRITTEN
            if name in paths and home.get("NodeState") == "ready":
                has_data = self._is_written(paths[name])
            if has_data:
                move_volume(self._client, name, self._node_id, no_mirror=False)

    def check_room(self) -> None:
        """Refuse while the stack still serves if a disk is too small for `copy_to_paths`."""
        for volume, _ in self._to_copy():
            listed = self._client.volumes(volume.name, sizes=True)["Volumes"]
            size_bytes = max(
                (one.get("Size", 0) for one in listed if one["Name"] == volume.name), default=0
            )
            place = Path(volume.local)
            existing = next(one for one in (place, *place.parents) if one.exists())
            if shutil.disk_usage(existing).free < size_bytes:
                raise StackError(
                    f"the disk of {volume.local} has no room for the {format_size(size_bytes)} of"
                    f" volume {volume.name}, so the stack goes on serving: free some space there"
                )

    def copy_to_paths(self) -> None:
        """Give the project's paths what containers have written to their volumes."""
        # The repository of the project itself is the user's, even if a volume has an older one.
        others = [f"{self._record.directory}/.git", *(one.local for one in self._path_volumes())]
        containers = self._record.containers
        paths = {
            mount.source for each in containers for mount in each.mounts if not mount.is_volume
        }
        bound = {source for mounts in self._record.mounts.values() for source in mounts.values()}
        for path in sorted(paths - bound):
            unmark(path)
        for volume, top in self._to_copy():
            without = [
                one for one in others if one != volume.local and is_within(one, volume.local)
            ]
            kept = copy_back(top, volume.local, is_file=volume.is_file, without=without)
            if volume.is_file:
                copy_logs_back(top / posixpath.basename(volume.local), volume.local)
            remark = f"; the replaced files are in {kept}" if kept else ""
            say(f"{volume.local}: copied from {volume.name}{remark}")
        return_logs(self._engine, carried_files(containers, paths - bound))

    def remove_volumes(self) -> None:
        """Remove the stack's volumes whose data has been returned, so that none is there twice.

        A directory that a volume has taken over stays as it is.
        """
        paths = {one.name for one in self._path_volumes()}
        slots = {one.new for one in self._record.anonymous}
        remove_returned(self._client, self._engine, self._record.project, paths | slots)

    def _to_copy(self) -> Iterator[tuple[_PathVolume, Path]]:
        """Yield the written volumes that are not the paths themselves, each with its directory."""
        for volume in self._path_volumes():
            top = directory_of(self._engine, volume.name)
            local = Path(volume.local).resolve()
            is_in_place = top is not None and top.resolve() in (local, local / OUTDATED_FILES)
            if top is not None and not is_in_place and self._is_written_here(volume):
                yield volume, top

    def _listed(self) -> list[Json]:
        return list(self._client.volumes()["Volumes"])

    def _home_of(self, name: str) -> Json | None:
        """Return the listed volume that has the current data of a name."""
        named = (one for one in self._listed() if one["Name"] == name)
        return next((one for one in named if one["Use"] == "data" or "IsHome" in one), None)

    def _path_volumes(self) -> list[_PathVolume]:
        """Return the migration's volumes of paths, each before those of the paths within it."""
        record = self._record
        names = {name for mounts in record.mounts.values() for name in mounts.values()}
        listed = (*self._listed(), *(self._engine.request("GET", "/volumes")["Volumes"] or ()))
        found = set()
        for one in listed:
            path = (one.get("Labels") or {}).get(PATH_LABEL)
            if path and one["Name"] in names:
                base = record.home if path.startswith("~/") else record.directory
                local = normal_path(posixpath.join(base, path.removeprefix("~/")))
                is_file = one["Name"] == scoped(record.project, volume_key(path, is_file=True))
                found.add(_PathVolume(one["Name"], path, local, is_file))
        return sorted(found, key=lambda one: one.local)

    def _is_written_here(self, volume: _PathVolume) -> bool:
        home = self._home_of(volume.name)
        if home is not None and home["NodeID"] != self._node_id:
            return False
        nodes = sum(one["Name"] == volume.name for one in self._listed())
        is_per_node = home is None and nodes > 1  # then another node might answer
        return is_per_node or self._is_written(volume)

    def _is_written(self, volume: _PathVolume) -> bool:
        """Ask the volume's node, as its last report may lack the latest writes."""
        archive = base64.b64encode(zlib.compress(pack_archive(Archive()))).decode()
        route = f"/stackyard/volumes/{volume.name}/compare"
        try:
            found = self._client.request("POST", route, {"path": volume.path}, {"Archive": archive})
        except NotFound:  # no task has used it
            return False
        return found.get("Content") not in UNWRITTEN
