"""Marks a directory of the host as outdated when its volume's data has left it, and undoes that.

    DIRECTORY/STACKYARD-OUTDATED.txt   a note for the owner of the directory
    DIRECTORY/stackyard-outdated/      its former files, to which the volume's link then leads

The files stay within the directory, so this works on a mount point, and rules that hide the
directory from git or from a build still apply. Nothing is copied or deleted.

All functions block. Their argument `top` is the link of a volume (`volume_directory`).

The marker `UNFINISHED_OUTDATING` is beside the link while some files may be in the directory, and
the others in its subdirectory. If no volume has a link, the marker is in the directory itself.
"""

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from cluster.engine.directory_trees import copy_access, held_open, write_out
from cluster.engine.volume_directory import note_directory, own_directory
from cluster.errors import FailedPrecondition
from cluster.system.durable_files import locked_directory
from stack.engine_api.host_paths import PLACEHOLDERS
from stack.engine_api.volume_markers import (
    NEW_LINK,
    OUTDATED_FILES,
    OUTDATED_NOTE,
    UNFINISHED_OUTDATING,
)

_NO_DATA: Final = frozenset({OUTDATED_FILES, OUTDATED_NOTE, "lost+found", *PLACEHOLDERS})


_NOTE: Final = """\
What containers have written to this directory is OUTDATED. A backup of the directory lacks the
current data, and so would containers that Docker Compose starts on it.

The current data is in the volume {volume}, and `stack volume ls` shows its node.
"""


def write_note(top: Path) -> None:
    """Put the note into a volume's directory.

    Raises:
        FailedPrecondition: as for `own_directory`.
    """
    with own_directory(top) as directory, contextlib.suppress(FileExistsError):
        owner = directory.stat()
        with (directory / OUTDATED_NOTE).open("x") as note:
            note.write(_NOTE.format(volume=top.parent.name))
            note.flush()
            # A deployment would take a newer file for data that containers have written since.
            os.utime(note.fileno(), (0, 0))
            os.fchmod(note.fileno(), 0o644)
            os.fchown(note.fileno(), owner.st_uid, owner.st_gid)


def put_away(top: Path) -> None:
    """Move the files of a volume's directory to its subdirectory. It may be repeated.

    Raises:
        FailedPrecondition: as for `own_directory`, or the subdirectory has earlier files.
    """
    with locked_directory(top.parent):
        if not is_put_away(top):
            with own_directory(top) as directory:
                _move_down(top, directory)
            _link(top, top.readlink() / OUTDATED_FILES)
        top.with_name(UNFINISHED_OUTDATING).unlink(missing_ok=True)


def is_put_away(top: Path) -> bool:
    """Whether a volume's link leads to the subdirectory with outdated files."""
    return top.is_symlink() and top.readlink().name == OUTDATED_FILES


def check_way_back(top: Path) -> None:
    """Check that `bring_back` would not mix a volume's files with others.

    Raises:
        FailedPrecondition: the directory has got other files.
    """
    if not is_put_away(top):
        return
    directory = top.readlink().parent
    if others := _data_in(directory):
        raise FailedPrecondition(
            f"the files in {top.readlink()} cannot return to {directory}, which has got others"
            f" since, such as {others[0]!r}",
            "move those out of it",
        )


def bring_back(top: Path) -> None:
    """Undo `put_away` and `write_note`, also if they were interrupted, as the data is in use again.

    Raises:
        FailedPrecondition: as for `check_way_back`.
    """
    if not (top.is_symlink() and top.is_dir()):
        return
    with locked_directory(top.parent):
        if is_put_away(top):
            check_way_back(top)
            _link(top, top.readlink().parent)
            note_directory(top)
        with held_open(top.resolve()) as directory:
            is_moving = top.with_name(UNFINISHED_OUTDATING).exists()
            if (directory / OUTDATED_FILES).is_dir() and (is_moving or not _data_in(directory)):
                _begin_moving(top)
                _move_up(directory)
            top.with_name(UNFINISHED_OUTDATING).unlink(missing_ok=True)
            if (directory / OUTDATED_NOTE).is_file():
                (directory / OUTDATED_NOTE).unlink()


def put_away_around(source: Path) -> Path | None:
    """Return the directory at or above the source of a bind mount whose files are put away."""
    if OUTDATED_FILES in source.parts:
        return None
    for directory in (source, *source.parents):
        with contextlib.suppress(OSError):
            is_marked = (directory / OUTDATED_NOTE).is_file()
            if is_marked and (directory / UNFINISHED_OUTDATING).is_dir():
                return directory
            if is_marked and (directory / OUTDATED_FILES).is_dir() and not _data_in(directory):
                return directory
    return None


def bring_back_for_bind(directory: Path, tops: Iterable[Path]) -> None:
    """Bring back the files of a directory that a user mounts again; `tops` are of all volumes."""
    with held_open(directory.resolve()) as opened, locked_directory(opened):
        (opened / UNFINISHED_OUTDATING).mkdir(exist_ok=True)
        write_out(opened)
        for top in filter(is_put_away, tops):
            if top.resolve().parent == directory.resolve():
                _link(top, top.readlink().parent)
        if (opened / OUTDATED_FILES).is_dir():
            _move_up(opened)
        (opened / UNFINISHED_OUTDATING).rmdir()
        (opened / OUTDATED_NOTE).unlink(missing_ok=True)


def _move_down(top: Path, directory: Path) -> None:
    if (
        os.path.lexists(directory / OUTDATED_FILES)
        and not top.with_name(UNFINISHED_OUTDATING).exists()
    ):
        raise FailedPrecondition(f"it has a directory {OUTDATED_FILES} already")
    _begin_moving(top)
    (directory / OUTDATED_FILES).mkdir(mode=0o700, exist_ok=True)
    with held_open(directory / OUTDATED_FILES) as outdated:
        copy_access(directory, outdated)
        _move(_data_in(directory), directory, outdated)
    write_out(directory)


def _move_up(directory: Path) -> None:
    with held_open(directory / OUTDATED_FILES) as outdated:
        _move([entry.name for entry in outdated.iterdir()], outdated, directory)
    (directory / OUTDATED_FILES).rmdir()
    write_out(directory)


def _move(names: list[str], source: Path, target: Path) -> None:
    for name in names:
        if os.path.lexists(target / name):
            raise FailedPrecondition(
                f"{name!r} is both in {source.resolve()} and in {target.resolve()}",
                "move one of them out of the directory",
            )
        (source / name).rename(target / name)


def _data_in(directory: Path) -> list[str]:
    return sorted(entry.name for entry in directory.iterdir() if entry.name not in _NO_DATA)


def _begin_moving(top: Path) -> None:
    top.with_name(UNFINISHED_OUTDATING).touch()
    write_out(top.parent)


def _link(top: Path, directory: Path) -> None:
    link = top.with_name(NEW_LINK)
    link.unlink(missing_ok=True)
    link.symlink_to(directory)
    link.rename(top)
    write_out(top.parent)
