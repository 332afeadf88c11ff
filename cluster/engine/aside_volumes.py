"""Sets data aside: moves it, without a copy, to a volume with another name, called an *aside*.

Restores, take-overs, nodes that return and the volumes of slots all do that with `set_aside`.

Data cannot be renamed off its disk. If that is not the engine's disk, the data stays there in a
*kept* directory, and the aside has a link to it. All functions but `create_aside` block.
"""

import errno
import shutil
from pathlib import Path

from cluster.engine.delivery_records import put_record_inside
from cluster.engine.directory_trees import can_rename, exchange, remove_tree, write_out
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory, data_of_aside
from cluster.errors import FailedPrecondition
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from stack.engine_api.volume_markers import COPIED_DUMP, KEPT_PREFIX, PENDING_DUMP
from stack.engine_api.well_known import NAMESPACE_LABEL


async def create_aside(engine: Engine, aside: str, *, former: str, stack: str) -> Path:
    """Create an aside that keeps data of the volume `former` for good; return its directory."""
    labels = {ASIDE_LABEL: former}
    if stack:
        labels[NAMESPACE_LABEL] = stack
    await engine.create_volume(aside, labels)
    volumes = await engine.list_volumes()
    return next(data_directory(volume) for volume in volumes if volume["Name"] == aside)


def set_aside(
    data: Path, aside_top: Path, *, disk: Path, dump: Path | None = None, link_to: str = ""
) -> None:
    """Move a directory and its unread dump to an aside. It may be repeated after a crash.

    Args:
        data: the directory, or a link to one of the host. An empty directory takes its place.
        aside_top: the place of the aside's data in the engine's directory.
        disk: a lasting directory on the disk of `data`, which gets the kept directory if needed.
        dump: where the dump would be, if not beside `data`.
        link_to: in place of the empty directory, `data` becomes a link to this path.

    Raises:
        FailedPrecondition: the aside has other data.
    """
    if not has_files(aside_top) and not can_rename(data.parent, aside_top.parent):
        _keep_on(disk, aside_top)
    aside = data_of_aside(aside_top)
    is_moved = has_files(aside)
    if is_moved and has_files(data):
        raise FailedPrecondition(f"volume {aside_top.parent.name} has other data: remove it")
    move_dump(dump or data.with_name(PENDING_DUMP), aside.with_name(PENDING_DUMP))
    # After a crash here, only the dump has moved, so it is never read into the files that follow.
    if not is_moved:
        put_record_inside(data)
        if link_to:
            aside.rmdir()
            aside.symlink_to(link_to)
        _trade(data, aside)
    write_out(aside.parent)


def has_files(top: Path) -> bool:
    """Whether a volume has files, or a link to a directory of the host."""
    return top.is_symlink() or any(top.iterdir())


def move_dump(source: Path, target: Path) -> None:
    """Move the directory of a dump if it exists, also to another disk; it may be repeated."""
    if not source.exists():
        return
    if can_rename(source.parent, target.parent):
        source.rename(target)
        return
    copy = target.with_name(COPIED_DUMP)
    copied = source.with_name(COPIED_DUMP)
    if not target.exists():
        remove_tree(copy)
        shutil.copytree(source, copy)
        write_out(copy)
        copy.rename(target)
    write_out(target)
    remove_tree(copied)
    source.rename(copied)  # so that a crash leaves no part of a dump under its name
    remove_tree(copied)


def keeps_asides(top: Path) -> bool:
    """Whether asides have their data on a volume's own disk, where its removal would delete it."""
    return any(top.parent.glob(f"{KEPT_PREFIX}?*"))


def _keep_on(disk: Path, aside_top: Path) -> None:
    kept = disk / (KEPT_PREFIX + aside_top.parent.name) / aside_top.name
    kept.parent.mkdir(mode=0o700, exist_ok=True)
    kept.mkdir(exist_ok=True)
    write_out(kept)
    link = aside_top.with_name(KEPT_PREFIX)
    remove_tree(link)
    link.symlink_to(kept)
    exchange(aside_top, link)
    write_out(aside_top.parent)


def _trade(data: Path, aside: Path) -> None:
    try:
        exchange(data, aside)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        data.rename(aside)  # ZFS before 2.2 cannot exchange
        data.mkdir()
