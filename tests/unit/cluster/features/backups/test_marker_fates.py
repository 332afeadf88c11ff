"""Each marker has the fate that `volume_markers` states, in real moves, backups and restores.

A marker is planted with a text of its own. It has followed the data if that text has arrived.
"""

import asyncio
import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.errors import FailedPrecondition
from cluster.executor.slots import slot_files
from cluster.model.volumes.volume import DUMP_FILE
from stack.engine_api import volume_markers
from stack.engine_api.volume_markers import MARKERS, Fate, Marker, Place
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab

ID = "0123456789abcdef"
OPERATIONS = ("move", "backup", "restore", "removal")
LARGE_RECORD = (volume_markers.RECORD_PREFIX, volume_markers.RECORD_ID_ATTRIBUTE)
"""These are tried apart, as a record inside the data would outrank them."""

OF_LINKS = (volume_markers.UNFINISHED_RESTORE,)
"""These count only for a volume that has taken a directory over."""

REFUSALS = {
    volume_markers.PENDING_DUMP: "still to be restored from a dump",
    volume_markers.UNFINISHED_RESTORE: "is unfinished",
    volume_markers.KEPT_PREFIX: "has data that was set aside",
}

FILES = (
    volume_markers.RECORD_FILE,
    volume_markers.NEW_RECORD_FILE,
    volume_markers.RECORD_PREFIX,
    volume_markers.DIRECTORY_RECORD_PREFIX,
    volume_markers.LAST_RUN,
    volume_markers.IMAGE_RECORD,
    volume_markers.DIRECTORY_MARK,
    volume_markers.UNFINISHED_RESTORE,
    volume_markers.FINISHED_RESTORE,
    volume_markers.UNFINISHED_OUTDATING,
    volume_markers.NEW_COPY,
    volume_markers.OUTDATED_NOTE,
)
"""The others are planted as directories with one file."""


@pytest.fixture
def names() -> tuple[str, ...]:
    return NAMES[:1]


@pytest.fixture
def size_bytes() -> int:
    return 100


def trials() -> Iterator[object]:
    """Yield each operation with markers that it can meet together."""
    for operation in OPERATIONS:
        refusing = [one for one in MARKERS if getattr(one, operation) is Fate.REFUSES]
        large = [one for one in MARKERS if one.name in LARGE_RECORD]
        others = [one for one in MARKERS if one not in (*refusing, *large)]
        yield pytest.param(operation, others, id=operation)
        yield pytest.param(operation, large, id=f"{operation} of a large record")
        for marker in refusing:
            yield pytest.param(operation, [marker], id=f"{operation} with {marker.name}")


@needs_root
@pytest.mark.parametrize(("operation", "markers"), list(trials()))
async def test_the_table_has_the_real_fates(
    lab: Lab, tmp_path: Path, operation: str, markers: list[Marker]
) -> None:
    top = lab.a.data()
    directory = tmp_path / "of-the-host"
    if all(marker.name in OF_LINKS for marker in markers):
        top.rename(directory)
        top.symlink_to(directory)
    if operation == "restore":
        assert await lab.back_up() == ""
    for marker in markers:
        plant(marker, top, directory)

    try:
        error = await carry_out(lab, operation)
    except FailedPrecondition as refusal:
        error = str(refusal)

    asides = [one for one in lab.a.engine.root.iterdir() if one != top.parent]
    arrived = b"".join(map(contents, (lab.b.engine.root.parent, *asides)))
    fates = {}
    for marker in markers:
        if error:
            fates[marker.name] = Fate.REFUSES
        elif text_of(marker) in arrived:
            fates[marker.name] = Fate.FOLLOWS
        else:
            fates[marker.name] = Fate.STAYS if is_there(marker, top, directory) else Fate.DELETED
    wrong = {
        one.name: fates[one.name] for one in markers if fates[one.name] != getattr(one, operation)
    }
    assert not wrong, error
    assert not error or REFUSALS[markers[0].name] in error


@pytest.mark.parametrize(
    "marker", [one for one in MARKERS if one.place is Place.BESIDE], ids=lambda one: one.name
)
def test_only_a_marker_of_work_keeps_an_unwritten_volume(tmp_path: Path, marker: Marker) -> None:
    top = tmp_path / "_data"
    top.mkdir()
    slot_files.note_made(top)
    top.with_name(name_of(marker)).touch()
    assert slot_files.is_spare(top) != marker.is_work


@needs_root
async def test_a_backup_leaves_nothing_that_shows_work(lab: Lab) -> None:
    assert await lab.back_up() == ""
    beside = {path.name for path in lab.a.data().parent.iterdir()} - {"_data"}
    assert beside == {volume_markers.LASTING_MIRROR, volume_markers.LAST_RUN}
    assert not volume_markers.shows_work(beside)


async def carry_out(lab: Lab, operation: str) -> str:
    """Return the error of an operation on the volume; what it sends goes to node b."""
    if operation == "backup":
        return await lab.back_up()
    if operation == "removal":
        await lab.a.steps.remove("data")
        return ""
    running = asyncio.ensure_future(lab.volumes.run())
    try:
        while lab.volumes._group is None:
            await asyncio.sleep(0)
        if operation == "restore":
            await lab.restore(lab.plan(lab.backups()[0][1].id))
            return ""
        job_id = lab.volumes.move("data", lab.store.view().node(lab.b.id))
        while not lab.volumes.job(job_id).is_done:
            await asyncio.sleep(0.01)
        return lab.volumes.job(job_id).error
    finally:
        running.cancel()
        await asyncio.wait([running])


def name_of(marker: Marker) -> str:
    return marker.name + ID if marker.matches(marker.name + ID) else marker.name


def text_of(marker: Marker) -> bytes:
    if marker.name == volume_markers.RECORD_ID_ATTRIBUTE:
        return ID.encode()
    return f"<planted {marker.name}>".encode()


def path_of(marker: Marker, top: Path, directory: Path) -> Path:
    parents = {Place.INSIDE: top, Place.BESIDE: top.parent, Place.LEFT_DIRECTORY: directory}
    return parents[marker.place] / name_of(marker)


def plant(marker: Marker, top: Path, directory: Path) -> None:
    if marker.place is Place.ATTRIBUTE:
        os.setxattr(top, name_of(marker), text_of(marker))
        return
    path = path_of(marker, top, directory)
    file = path if marker.name in FILES else path / DUMP_FILE
    file.parent.mkdir(parents=True, exist_ok=True)
    if marker.name == volume_markers.ORIGINAL_FILE:
        file.symlink_to(directory / "original")
    else:
        file.write_bytes(text_of(marker))


def is_there(marker: Marker, top: Path, directory: Path) -> bool:
    if marker.place is Place.ATTRIBUTE:
        return top.exists() and name_of(marker) in os.listxattr(top)
    path = path_of(marker, top, directory)
    return any(path.iterdir()) if path.is_dir() else path.exists()


def contents(directory: Path) -> bytes:
    """Return what all files and extended attributes below a directory hold."""
    found = []
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # a transfer may still be cleaning up
            found += [os.getxattr(path, name) for name in os.listxattr(path)]
            if path.is_file():
                found.append(path.read_bytes())
    return b"".join(found)
