"""Decides how a container gets a single file that may be a SQLite database; all functions are pure.

With a mount of the file alone, SQLite's log lies in the container's own layer and ends with the
task. But SQLite follows a symbolic link, and puts the log beside the link's target. So the
container gets the file's whole volume in a hidden directory, and a link in place of the mount.
`mounted_databases` carries that out.
"""

import posixpath
from collections.abc import Iterable
from typing import Final, NamedTuple

from cluster.model.messages.restore_test import CLONE_LABEL
from cluster.model.services.container import VolumeOptions
from cluster.model.spec_struct import Json
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task, UnsafeDatabase
from cluster.model.tasks.volume_mounts import mounts_of
from stack.engine_api.extensions import VolumeFill
from stack.engine_api.host_paths import is_within, may_hold_data, normal_path
from stack.engine_api.project_files import shown_path

CHECKPOINT: Final = "`PRAGMA wal_checkpoint(TRUNCATE)`"


class FileMount(NamedTuple):
    """A writable mount that may be of a single file: `path` in a `volume`, or else on the host."""

    volume: str
    path: str
    target: str
    fill: VolumeFill | None = None

    @property
    def has_own_volume(self) -> bool:
        """Whether the volume stands for this file alone, so that all of it may be mounted."""
        if self.fill is None:
            return False
        return "_file-" in self.volume and self.path == posixpath.basename(self.fill.path)

    @property
    def shown(self) -> str:
        """The mount as a compose file has it."""
        if self.fill is None:
            source = posixpath.join(self.volume, self.path)
        elif self.has_own_volume:
            source = shown_path(self.fill.path)
        else:
            source = shown_path(posixpath.normpath(posixpath.join(self.fill.path, self.path)))
        return f"{source}:{self.target}"


def file_mounts(task: Task) -> list[FileMount]:
    """Return the mounts of a task that may be of single files, without the directory around."""
    fills = {fill.volume: fill for fill in extensions_of(task.spec).container.volume_fills}
    written = []
    for mount in (one for one in mounts_of(task.spec) if not one.read_only):
        options = mount.volume_options or VolumeOptions()
        target = normal_path(mount.target)
        if mount.type == "bind" and may_hold_data(normal_path(mount.source)):
            written.append(FileMount("", normal_path(mount.source), target))
        elif mount.type == "volume":
            volume = mount.source or (options.labels or {}).get(CLONE_LABEL, "")
            written.append(FileMount(volume, options.subpath, target, fills.get(volume)))
    by_target = {mount.target: mount for mount in written}
    return [one for one in written if one.path and not _has_its_directory(one, by_target)]


def _has_its_directory(mount: FileMount, by_target: dict[str, FileMount]) -> bool:
    """Whether the nearest mount around a file's mount shows the same file there anyway."""
    above = posixpath.dirname(mount.target)
    while above != "/" and above not in by_target:
        above = posixpath.dirname(above)
    outer = by_target.get(above)
    if outer is None or outer.volume != mount.volume:
        return False
    return posixpath.join(outer.path, posixpath.relpath(mount.target, above)) == mount.path


def can_link(mount: FileMount, host: Json, image_targets: Iterable[str]) -> bool:
    """Whether a container with this ``HostConfig`` can have a link in its own layer instead."""
    mounted = [one["Target"] for one in host.get("Mounts") or ()]
    targets = map(normal_path, (*mounted, *(host.get("Tmpfs") or ()), *image_targets))
    is_covered = any(is_within(posixpath.dirname(mount.target), one) for one in targets)
    return not (is_covered or host.get("ReadonlyRootfs") or "{{" in mount.target)


def needs_directory(task: Task, mount: FileMount) -> UnsafeDatabase:
    """Describe a database whose log cannot be kept with it."""
    return UnsafeDatabase(
        volume=mount.volume,
        problem=(
            f"{task.service_name} mounts the SQLite database {mount.target} without its log, so a"
            " restart, a crash or a restore can lose committed rows"
        ),
        remedy=(
            f"run {CHECKPOINT} in the container, and then replace the line `{mount.shown}` by a"
            " mount of a directory that holds the database"
        ),
    )


def needs_restart(task: Task, mount: FileMount) -> UnsafeDatabase:
    """Describe a database of which a part is in the container, until that has ended."""
    return UnsafeDatabase(
        volume=mount.volume,
        problem=(
            f"{task.service_name} has a part of the SQLite database {mount.target} in its"
            " container, so backups may lack committed rows"
        ),
        remedy=f"run `stack restart {task.service_name}`, which moves that part to the volume",
    )
