"""Computes the files and directories that a container gets from its project, read-only.

They arrive as archives in secrets that `task_archives` opens, and `task_files` writes them to
memory beside the other secrets.
"""

import posixpath
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from cluster.errors import InvalidArgument
from cluster.executor.fills.volume_changes import Opener, inline_content
from cluster.executor.mounts.mounted_files import MountedFile
from cluster.executor.mounts.task_archives import Archives
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.units import Timestamp
from stack.engine_api.extensions import ProjectFile
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.project_files import Entry
from stack.engine_api.proxy import DIRECTORY, FILES_LABEL


class MountedTree(NamedTuple):
    """One path of the project with all that it contains, and the mounts of it or of its parts."""

    entries: Sequence[Entry]
    mounts: Sequence[ProjectFile]
    open_content: Opener = inline_content
    spare_bytes: int = 0  # for files that are written while the container runs
    modified_at: Timestamp = Timestamp(0)  # of its files; see `MountedFile`


_PROXY_ROOM_BYTES: Final = 256 * 2**20
"""The most that the reverse proxy's routes and keys may take; only what is used takes memory."""

_PROXY_TREE = MountedTree(
    (Entry("", "", "directory"), Entry("", "routes", "directory")),
    (ProjectFile(archive="", path="", target=DIRECTORY),),
    spare_bytes=_PROXY_ROOM_BYTES,
)


def mounted_trees(
    task: Task, archives: Archives, files: Iterable[MountedFile], times: Mapping[str, Timestamp]
) -> list[MountedTree]:
    """Return the project's files of a task, whose secrets and configs are `files`.

    `times` says when each archive was created, by its target.

    Raises:
        InvalidArgument: an archive lacks a mounted path.
    """
    # Both are by the archive and the path in the project; a tree has its entries by their paths.
    mounts: defaultdict[tuple[str, str], list[ProjectFile]] = defaultdict(list)
    for mount in extensions_of(task.spec).container.project_files:
        mounts[mount.archive, mount.path].append(mount)
    trees: defaultdict[tuple[str, str], dict[str, Entry]] = defaultdict(dict)
    for archive in {archive for archive, _ in mounts}:
        for entry in archives[archive].archive.entries:
            trees[archive, entry.top][entry.path] = entry
    # This says for every target in the container whether a file is mounted there.
    is_file = {one.target: False for one in mounts_of(task.spec)}
    is_file |= {one.target: True for one in files}
    for key, of_path in mounts.items():
        for mount in of_path:
            found = trees[key].get(mount.subpath)
            if found is None or found.kind == "link":  # the engine would follow it on the host
                path = posixpath.join(mount.path, mount.subpath).rstrip("/")
                raise InvalidArgument(f"{path} is not among the files that were sent")
            is_file[mount.target] = found.kind == "file"
    for key, of_path in mounts.items():
        for mount in of_path:
            for path, is_inner_file in _inner_mounts(mount, is_file):
                _add_mount_point(trees[key], path, is_file=is_inner_file)
    own = [
        MountedTree(
            list(trees[archive, path].values()),
            of_path,
            archives[archive].open,
            modified_at=times.get(archive, Timestamp(0)),
        )
        for (archive, path), of_path in mounts.items()
    ]
    return [*own, _PROXY_TREE] if FILES_LABEL in (task.spec.container.labels or ()) else own


def _inner_mounts(mount: ProjectFile, is_file: Mapping[str, bool]) -> Iterator[tuple[str, bool]]:
    """Yield the paths in a tree at which something else is mounted, and whether that is a file."""
    if is_file[mount.target]:
        return
    outer = normal_path(mount.target)
    for target, is_inner_file in is_file.items():
        inner = normal_path(target)
        if inner != outer and is_within(inner, outer):
            yield posixpath.join(mount.subpath, inner[len(outer) :].lstrip("/")), is_inner_file


def _add_mount_point(tree: dict[str, Entry], path: str, *, is_file: bool) -> None:
    """Add a missing mount point to a tree, as the engine cannot create it in a read-only mount."""
    above = tree[""]
    for name in path.split("/"):
        if above.kind != "directory":
            return
        inner = posixpath.join(above.path, name)
        made = Entry(above.top, inner, "file" if is_file and inner == path else "directory")
        above = tree.setdefault(inner, made)
