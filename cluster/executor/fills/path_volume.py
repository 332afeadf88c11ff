"""Does the blocking work on one volume of a project's path, for `volume_fills`.

`volume_files` delivers the files, that is, copies them from the project into the volume.
`volume_owners` lets the container's user work with them. A part is a subpath of the volume.
"""

import posixpath
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from cluster.engine.volume_directory import prepare_for_task
from cluster.executor.fills.container_users import User
from cluster.executor.fills.file_access import Owner
from cluster.executor.fills.fill_record import Stamp, delivered
from cluster.executor.fills.fill_rules import Delivery, DeliveryPlan
from cluster.executor.fills.volume_changes import Opener, inline_content
from cluster.executor.fills.volume_files import VolumeFiles, locked_volume
from cluster.executor.fills.volume_owners import VolumeOwners
from cluster.executor.fills.volume_tree import name_of
from cluster.model.volumes.volume import DUMP_FILE
from cluster.system import libc
from stack.engine_api.project_files import Entry
from stack.engine_api.volume_markers import PENDING_DUMP


class Use(NamedTuple):
    """A mount of a volume. With a `place`, this process bind-mounts the subpath there."""

    subpath: str = ""
    writes: bool = True
    user: User = User(Owner(), Owner())
    mount_points: tuple[str, ...] = ()  # relative to the subpath
    place: Path | None = None


class Supply(NamedTuple):
    """A delivery, and where the contents of its files come from."""

    delivery: Delivery
    open_content: Opener = inline_content

    @property
    def is_file(self) -> bool:
        """Whether the path is a single file."""
        tops = (one for one in self.delivery.archive.entries if not one.path)
        return any(one.top == self.delivery.path and one.kind == "file" for one in tops)


class PathVolume(NamedTuple):
    """The volume at `top`; `root` and `engine_uid` are as `VolumeOwners` has them."""

    top: Path
    root: Owner = Owner()
    engine_uid: int = 0

    def make_ready(self, supply: Supply, uses: Sequence[Use]) -> DeliveryPlan:
        """Deliver the files, and prepare some mounts; return what was delivered and what was not.

        Raises:
            OSError: the volume cannot be written.
            ClusterError: its directory is gone, or the contents cannot be fetched.
        """
        files = supply.delivery.entries
        prepare_for_task(self.top)
        with locked_volume(self.top, self.root) as volume:
            for use in uses:
                volume.record.mounted.update(filter(None, [use.subpath]))
                points = (posixpath.join(use.subpath, one) for one in use.mount_points)
                volume.record.mount_points.update(points)
            if (self.top.with_name(PENDING_DUMP) / DUMP_FILE).exists():
                plan = _leave_to_dump(volume, files)
            else:
                plan = volume.deliver(supply.delivery, supply.open_content)
            for use in uses:
                if use.subpath:
                    volume.provide(use.subpath, files.get(use.subpath), supply.open_content)
                self._prepare(volume, use)
        return plan

    def withdraw(self, stamp: Stamp, earlier: Stamp) -> bool:
        """Replace a task's `stamp` in the record by an `earlier` one; return whether it was there.

        Older tasks, from `earlier` on, may then deliver their files to those parts again.
        """
        with locked_volume(self.top, self.root) as volume:
            stamps = volume.record.stamps
            parts = [part for part, last in stamps.items() if last.is_of_same_task(stamp)]
            stamps.update(dict.fromkeys(parts, earlier))
        return bool(parts)

    def _prepare(self, volume: VolumeFiles, use: Use) -> None:
        """Bind-mount a part if necessary, and give the container's user access to it."""
        with volume.tree.opened(use.subpath) as part:
            if use.place is not None:
                _bind(Path(name_of(part)), use.place)
        if not volume.tree.is_users_own:
            owners = VolumeOwners(volume.tree, volume.record, self.root, self.engine_uid)
            if use.writes:
                owners.admit_writer(use.subpath, use.user.of_data)
            owners.give_private(use.subpath, use.user.of_keys)


def _leave_to_dump(volume: VolumeFiles, files: Mapping[str, Entry]) -> DeliveryPlan:
    """Create only the mounted paths, empty, in a volume that is to be restored from a dump."""
    for path in volume.record.mounted & files.keys():
        volume.provide(path, replace(files[path], content=b"", stored=None), inline_content)
        volume.record.files[path] = delivered(files[path])
    return DeliveryPlan(record=volume.record)


def _bind(part: Path, place: Path) -> None:
    if part.is_dir():
        place.unlink()
        place.mkdir()
    libc.mount(part, place, libc.MS_BIND)
