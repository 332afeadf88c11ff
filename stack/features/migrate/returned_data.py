"""Brings the data of a stack back to where the containers of Compose expect it, for `way_back`.

Volumes that have gone to other nodes are moved to the server. The volume of a project's path is
then copied to that path, unless it still is the directory itself. What a copy replaces is kept.
"""

import base64
import contextlib
import os
import posixpath
import stat
import subprocess
import tempfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.connection import Connection
from stack.engine.payloads import Json
from stack.engine_api.host_paths import PATH_LABEL, is_within, normal_path, overlap
from stack.engine_api.project_files import Archive, pack_archive
from stack.errors import NotFound, StackError
from stack.features.migrate.anonymous_data import directory_of
from stack.features.migrate.record import RECORDS, Record
from stack.features.volumes.transfers import move_volume
from stack.project_files.names import volume_key
from stack.translate.object_names import scoped

UNWRITTEN: Final = ("empty", "given")
"""What nodes report of a volume to which no container has written."""

_RSYNC: Final = ("rsync", "-aHAXS", "--numeric-ids", "--checksum", "--backup")
_NEVER_IN_VOLUMES: Final = (".git", "__pycache__")


class _PathVolume(NamedTuple):
    """A volume that stands for a path which containers of Compose mount."""

    name: str
    path: str  # relative to the project's directory
    local: str
    is_file: bool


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

    def copy_to_paths(self) -> None:
        """Give the project's paths what containers have written to their volumes."""
        volumes = self._path_volumes()
        for volume in volumes:
            top = directory_of(self._engine, volume.name)
            if top is None or top.is_symlink() or not self._is_written_here(volume):
                continue
            inner = [
                one.local for one in volumes if one != volume and is_within(one.local, volume.local)
            ]
            _copy(volume, top, inner)

    def remove_volumes(self) -> None:
        """Remove the stack's volumes whose data has been returned, so that none is there twice.

        A directory that a volume has taken over stays as it is.
        """
        paths = {one.name for one in self._path_volumes()}
        slots = {one.new for one in self._record.anonymous}
        for one in self._listed():
            is_here = one["NodeID"] == self._node_id
            is_spare = one["Use"] == "copy" or one.get("Content") in UNWRITTEN
            is_returned = is_here or (is_spare and one.get("NodeState") == "ready")
            if one["Name"] in paths | slots and is_returned:
                with contextlib.suppress(NotFound):
                    route = f"/stackyard/volumes/{one['Name']}"
                    self._client.request("DELETE", route, {"node": one["NodeID"]})
        for name in paths | slots:  # the node may not have reported a new one yet
            with contextlib.suppress(NotFound):
                self._engine.request("DELETE", f"/volumes/{name}")
        route = f"/stackyard/project-paths/{self._record.project}"
        self._client.request("PUT", route, body={"Paths": []})

    def _listed(self) -> list[Json]:
        return list(self._client.volumes()["Volumes"])

    def _home_of(self, name: str) -> Json | None:
        """Return the listed volume that has the current data of a name."""
        named = (one for one in self._listed() if one["Name"] == name)
        return next((one for one in named if one["Use"] == "data" or "IsHome" in one), None)

    def _path_volumes(self) -> list[_PathVolume]:
        listed = (*self._listed(), *(self._engine.request("GET", "/volumes")["Volumes"] or ()))
        return sorted({volume for one in listed for volume in self._as_path_volume(one)})

    def _as_path_volume(self, listed: Json) -> Iterator[_PathVolume]:
        record = self._record
        path = (listed.get("Labels") or {}).get(PATH_LABEL, "")
        base = record.home if path.startswith("~/") else record.directory
        local = normal_path(posixpath.join(base, path.removeprefix("~/")))
        mounts = (one for each in record.containers for one in each.mounts)
        if not path or not any(overlap(one.source, local) for one in mounts if not one.is_volume):
            return
        for is_file in (False, True):
            if listed["Name"] == scoped(record.project, volume_key(path, is_file=is_file)):
                yield _PathVolume(listed["Name"], path, local, is_file)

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


def _copy(volume: _PathVolume, top: Path, inner: list[str]) -> None:
    """Make a path equal to its volume, except for `inner` paths, which have other volumes.

    Files that the path had before keep their owners and modes, with which Compose has worked.
    """
    kept = Path(tempfile.mkdtemp(prefix=f"{volume.name}-replaced-", dir=RECORDS))
    target = Path(volume.local).resolve()
    before = {path: path.lstat() for path in (target, *target.rglob("*")) if path.exists()}
    command = [*_RSYNC, f"--backup-dir={kept}"]
    if volume.is_file:
        command += [str(top / posixpath.basename(volume.path)), str(target)]
    else:
        excluded = (*_NEVER_IN_VOLUMES, *(one.removeprefix(volume.local) for one in inner))
        command += [f"--exclude={one}" for one in excluded]
        command += ["--delete", f"{top}/", f"{target}/"]
        target.mkdir(parents=True, exist_ok=True)
    _run(command, volume)
    for path, status in before.items():
        _restore_access(path, status)
    _run(["sync", "--file-system", str(target)], volume)
    try:
        kept.rmdir()
    except OSError:
        say(f"{volume.local}: copied from {volume.name}; the replaced files are in {kept}")
    else:
        say(f"{volume.local}: copied from {volume.name}")


def _run(command: list[str], volume: _PathVolume) -> None:
    """Run a program of a copy. It inherits the project's lock, so a later run waits for it."""
    done = subprocess.run(command, capture_output=True, text=True, close_fds=False, check=False)
    if done.returncode:
        reason = done.stderr.strip().partition("\n")[0]
        raise StackError(f"cannot copy volume {volume.name} to {volume.local}: {reason}")


def _restore_access(path: Path, before: os.stat_result) -> None:
    """Give a file or directory its former owner and mode, unless a link leads there now."""
    if path.resolve() != path or not path.exists():
        return
    if stat.S_IFMT(path.lstat().st_mode) == stat.S_IFMT(before.st_mode):
        os.chown(path, before.st_uid, before.st_gid)
        path.chmod(stat.S_IMODE(before.st_mode) & ~stat.S_ISUID)
