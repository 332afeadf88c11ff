"""Copies the volumes of paths into a project's directory, and back after a failure.

Most files are copied while the stack serves, so that the outage has only the last changes. The
volumes stay whole until Compose serves.
"""

import os
import posixpath
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from stack.engine.connection import Connection
from stack.engine_api.host_paths import is_within
from stack.engine_api.sqlite_files import INDEX_SUFFIX, LOG_SUFFIXES
from stack.engine_api.volume_markers import RECORD_FILE
from stack.errors import StackError
from stack.features.migrate.anonymous_data import directory_of
from stack.features.migrate.departure.plan import StackPlan
from stack.features.migrate.departure.record import Copy
from stack.features.migrate.path_copy import pattern_for, run_copy

_RSYNC: Final = ("rsync", "-aHAXS", "--numeric-ids")

_CLOCK_MARGIN_NS: Final = 2 * 10**9
"""Some file systems keep times only to the second, and date a write a little early."""


def copies_of(plan: StackPlan) -> list[Copy]:
    """Return the copies that a plan needs, each before those within it."""
    copied = [one for one in plan.storage.values() if one.kind == "copied"]
    targets = {one.volume: posixpath.join(plan.directory, one.place) for one in copied}
    found = []
    for one in copied:
        target = targets[one.volume]
        inner = (
            other for other in targets.values() if other != target and is_within(other, target)
        )
        file = posixpath.basename(one.path) if one.is_file else ""
        found.append(Copy(volume=one.volume, target=target, file=file, without=tuple(inner)))
    return sorted(found, key=lambda one: one.target)


def copy_ahead(engine: Connection, copies: Sequence[Copy]) -> int:
    """Copy the directories while containers write to them; return the time for `copy_rest`."""
    began_ns = time.time_ns()
    for copy in (one for one in copies if not one.file):
        top = _volume_directory(engine, copy)
        # From here on, the first write to a mapped page dates its file too.
        run_copy(["sync", "--file-system", str(top)], copy.target)
        command = [*_mirroring(copy), f"{top}/", f"{prepared_place(copy.target)}/"]
        # Files come and go meanwhile, and a lasting error also ends `copy_rest`.
        subprocess.run(command, capture_output=True, close_fds=False, check=False)
    return began_ns


def copy_rest(engine: Connection, copies: Sequence[Copy], since_ns: int) -> None:
    """Make the copies equal to their volumes, to which nothing writes any more."""
    for copy in copies:
        top = _volume_directory(engine, copy)
        target = prepared_place(copy.target)
        if copy.file:
            _copy_file(top / copy.file, target)
        else:
            _copy_directory(copy, top, target, since_ns)
        run_copy(["sync", "--file-system", str(target.parent)], copy.target)


def copy_back(engine: Connection, copies: Sequence[Copy], since_ns: int) -> None:
    """Give the volumes what the stopped containers of Compose have written since some time."""
    for copy in copies:
        top = _volume_directory(engine, copy)
        source = prepared_place(copy.target)
        if not source.exists():
            raise StackError(
                f"{source} has the newest data of {copy.volume}, and is gone: put it back"
            )
        if copy.file:
            _copy_file(source, top / copy.file)
        else:
            _copy_directory(copy, source, top, since_ns)
        run_copy(["sync", "--file-system", str(top)], copy.target)


def prepared_place(place: str) -> Path:
    """Make the directories above a path of a project, and return the path.

    Raises:
        StackError: a symbolic link is on the way. A container may have made it, to reach the host.
    """
    path = Path(place)
    if path.resolve() != path:
        raise StackError(f"{path} leads through a symbolic link: remove that link from its volume")
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


def _volume_directory(engine: Connection, copy: Copy) -> Path:
    top = directory_of(engine, copy.volume)
    if top is None:
        raise StackError(f"the volume {copy.volume} has left this server: run the command again")
    return top


def _mirroring(copy: Copy) -> list[str]:
    inner = [path.removeprefix(copy.target) for path in copy.without]
    inner.append(f"/{RECORD_FILE}")
    return [*_RSYNC, "--delete", *(f"--exclude={pattern_for(path)}" for path in inner)]


def _copy_directory(copy: Copy, source: Path, target: Path, since_ns: int) -> None:
    """Mirror a directory, of which the target has all files that are older than some time.

    Size and modification time can hide a write, so the newer files are compared by their content.
    """
    ends = [f"{source}/", f"{target}/"]
    run_copy([*_mirroring(copy), "--modify-window=-1", *ends], copy.target)
    inner = {source / path.removeprefix(f"{copy.target}/") for path in copy.without}
    inner.add(source / RECORD_FILE)
    with tempfile.NamedTemporaryFile() as listing:
        for path in _changed_files(source, since_ns - _CLOCK_MARGIN_NS, inner):
            listing.write(os.fsencode(path.relative_to(source)) + b"\0")
        listing.flush()
        options = ["--checksum", "--from0", f"--files-from={listing.name}"]
        run_copy([*_RSYNC, *options, *ends], copy.target)


def _changed_files(top: Path, since_ns: int, without: Iterable[Path]) -> Iterator[Path]:
    skipped = set(without)
    for directory, directories, files in os.walk(top):
        directories[:] = [one for one in directories if Path(directory, one) not in skipped]
        for path in (Path(directory, one) for one in files):
            if path not in skipped and path.lstat().st_ctime_ns >= since_ns:
                yield path


def _copy_file(source: Path, target: Path) -> None:
    """Copy a single file with the logs that SQLite may have beside it."""
    Path(f"{target}{INDEX_SUFFIX}").unlink(missing_ok=True)
    for suffix in ("", *LOG_SUFFIXES):
        original = Path(f"{source}{suffix}")
        copy = Path(f"{target}{suffix}")
        if original.is_file() and not original.is_symlink():
            run_copy([*_RSYNC, "--checksum", str(original), str(copy)], str(target))
        elif suffix:
            copy.unlink(missing_ok=True)
        else:
            raise StackError(f"{source} is no file any more: mount its directory instead")


def remove_directory(directory: str) -> None:
    """Remove a project's directory, whose data the cluster has."""
    if Path(directory).exists():
        shutil.rmtree(directory)
