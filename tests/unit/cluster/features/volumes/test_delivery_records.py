"""A large record of deliveries is no file of a volume in use, and still travels with its data."""

import contextlib
import errno
import itertools
import os
import subprocess
import tarfile
from io import BytesIO
from pathlib import Path

import pytest

from cluster.engine.aside_volumes import set_aside
from cluster.engine.delivery_records import put_record_inside, record_beside
from cluster.engine.directory_trees import exchange
from cluster.executor.fills.volume_files import content_of, locked_volume
from cluster.features.volumes.node.files import empty_directory
from cluster.features.volumes.node.mirror import Mirror
from stack.engine_api.volume_markers import RECORD_FILE, RECORD_ID_ATTRIBUTE
from tests.support.root_mark import needs_root
from tests.unit.cluster.executor.path_volumes import a_volume, content, deliver, write
from tests.unit.cluster.features.volumes.deaths import Death
from tests.unit.cluster.features.volumes.transfer_lab import Lab, lab

__all__ = ["lab"]

MANY = {f"d/{number}": str(number) for number in range(300)}


@pytest.fixture(autouse=True)
def _no_power_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.system.libc.syncfs", lambda *_: None)


@pytest.fixture
def top(tmp_path: Path) -> Path:
    made = a_volume(tmp_path)
    deliver(made, MANY)
    return made


def names(directory: Path) -> set[str]:
    return {one.name for one in directory.iterdir()}


def check_that_an_edit_arrives(top: Path) -> None:
    """Without the record, the present files would count as a container's, and stay."""
    assert not deliver(top, {**MANY, "d/1": "edited"}, 9).withheld
    assert (top / "d/1").read_text() == "edited"
    assert RECORD_FILE not in names(top)


def test_a_large_record_is_beside_the_data_only_while_it_is_large(top: Path) -> None:
    assert (content(top), content_of(top)) == (MANY, "given")
    check_that_an_edit_arrives(top)
    assert len(names(top.parent)) == 2
    deliver(top, {"a": "1"}, 10)
    assert (content(top), content_of(top), names(top.parent)) == ({"a": "1"}, "given", {"_data"})


def test_a_record_inside_is_left_by_a_look_and_taken_out_by_a_start(top: Path) -> None:
    put_record_inside(top)
    assert (content_of(top), names(top), names(top.parent)) == (
        "given",
        {"d", RECORD_FILE},
        {"_data"},
    )
    assert not deliver(top, MANY).changes
    assert (content_of(top), names(top)) == ("given", {"d"})


def test_other_data_in_the_same_place_does_not_get_the_record(top: Path) -> None:
    (other := top.with_name("other")).mkdir()
    write(other, MANY)
    exchange(top, other)
    assert content_of(top) == "written"


def test_an_earlier_copy_in_the_same_place_keeps_its_own_record(top: Path) -> None:
    mirror = Mirror(top, top.with_name("mirror"), notes_changes=False)
    mirror.update(is_quiet=True)
    deliver(top, {**MANY, "d/1": "later"}, 2)
    exchange(top, mirror.files)
    assert content_of(top) == "given"
    check_that_an_edit_arrives(top)


def test_a_mirror_follows_the_record_and_that_of_an_emptied_volume_is_empty(top: Path) -> None:
    mirror = Mirror(top, top.with_name("mirror"), notes_changes=False)
    for version in (2, 3):
        deliver(top, {**MANY, "d/1": str(version)}, version)
        mirror.update(is_quiet=True)
        assert (mirror.files / RECORD_FILE).read_bytes() == record_beside(top).read_bytes()
    empty_directory(top)
    mirror.update(is_quiet=True)
    put_record_inside(top)
    assert names(mirror.files) == names(top) == set()


def test_an_id_that_a_container_has_changed_leads_to_no_other_file(top: Path) -> None:
    top.with_name(".stackyard-record-").mkdir()
    top.with_name("other").write_text("private")
    os.setxattr(top, RECORD_ID_ATTRIBUTE, b"/../other")
    put_record_inside(top)
    assert (record_beside(top), names(top)) == (None, {"d"})


def test_a_file_system_without_attributes_keeps_the_record_inside(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.EOPNOTSUPP, "")

    monkeypatch.setattr(os, "setxattr", refuse)
    deliver(top := a_volume(tmp_path), MANY)
    assert (content_of(top), names(top.parent)) == ("given", {"_data"})


@pytest.mark.parametrize("is_going_out", [True, False])
def test_a_death_at_any_step_loses_no_record(top: Path, *, is_going_out: bool) -> None:
    def start() -> None:
        with locked_volume(top):
            pass

    def mortal(change, calls):
        def call(*arguments, **options):
            if next(calls) <= 0:
                raise Death
            return change(*arguments, **options)

        return call

    for number in itertools.count():
        start()
        if is_going_out:
            put_record_inside(top)
        calls = itertools.count(number, -1)
        with pytest.MonkeyPatch.context() as patch, contextlib.suppress(Death):
            for name in ("rename", "unlink", "setxattr", "removexattr", "fsync"):
                patch.setattr(os, name, mortal(getattr(os, name), calls))
            start() if is_going_out else put_record_inside(top)
            break
        assert content_of(top) == "given"
    assert number > 2


@needs_root
def test_a_full_disk_keeps_no_task_from_starting_and_no_record_from_leaving(tmp_path: Path) -> None:
    def fill_up() -> None:
        with contextlib.suppress(OSError), (tmp_path / "filler").open("ab", buffering=0) as file:
            while True:
                file.write(bytes(4096))

    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "none", tmp_path], check=True)
    try:
        deliver(top := a_volume(tmp_path), MANY)
        fill_up()
        put_record_inside(top)
        assert not deliver(top, MANY).changes
        assert (content_of(top), names(top)) == ("given", {"d", RECORD_FILE})
    finally:
        subprocess.run(["umount", "--lazy", tmp_path], check=True)


def test_data_that_is_set_aside_takes_its_record_along(top: Path, tmp_path: Path) -> None:
    aside = a_volume(tmp_path / "aside")
    set_aside(top, aside, disk=top.parent)
    assert names(top.parent) == {"_data"}
    check_that_an_edit_arrives(aside)


def test_a_directory_of_the_user_loses_the_record_that_a_restore_has_brought(
    top: Path, tmp_path: Path
) -> None:
    put_record_inside(top)
    top.symlink_to(top.rename(tmp_path / "html"))
    deliver(top, MANY)
    assert content(tmp_path / "html") == MANY


def with_many(lab: Lab) -> Path:
    (lab.a.data() / "file").unlink()
    deliver(lab.a.data(), MANY)
    return lab.a.data()


@needs_root
@pytest.mark.parametrize("options", [{}, {"is_mirrored": False}])
async def test_a_move_takes_the_record_along(lab: Lab, options: dict[str, bool]) -> None:
    with_many(lab)
    assert not (await lab.move(**options)).error
    assert RECORD_FILE in names(lab.b.data())
    check_that_an_edit_arrives(lab.b.data())


@needs_root
@pytest.mark.parametrize("options", [{}, {"is_mirrored": False}])
async def test_an_archive_and_the_data_that_it_replaces_have_their_records(
    lab: Lab, options: dict[str, bool]
) -> None:
    top = with_many(lab)
    archive = await lab.save(**options)
    assert names(top) == {"d"}
    with tarfile.open(fileobj=BytesIO(archive)) as opened:
        assert opened.getnames().count(f"./{RECORD_FILE}") == 1
    deliver(top, {**MANY, "d/1": "later"}, 2)
    job_id = lab.control.load("data", lab.node("a"))
    await lab.control.write(job_id, 0, archive, is_end=True)
    assert not (await lab.finished(job_id)).error
    [aside] = lab.a.engine.root.glob("data-aside-*/_data")
    for data in (top, aside):
        assert content_of(data) == "given"
        check_that_an_edit_arrives(data)
