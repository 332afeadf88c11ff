"""The mark of a first start is no file, and only a user's restart accepts it."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.executor.first_starts.start_marks import StartMark, is_empty, read_mark, write_mark
from tools.support.builders import make_service, make_task

TASK = make_task("t1", make_service("db"))
MARK = StartMark(task_id=TASK.id, spec_version=1)


def test_a_mark_is_no_file_and_belongs_to_one_service(tmp_path: Path) -> None:
    write_mark(tmp_path, TASK, MARK)
    assert not list(tmp_path.iterdir())
    assert read_mark(tmp_path, make_task("t2", make_service("db"))) == MARK
    assert read_mark(tmp_path, make_task("t3", make_service("web"))) is None


@pytest.mark.parametrize("value", [b"", b"[]", b'{"task_id": "\xff", "spec_version": 1}'])
def test_a_damaged_mark_counts_as_none(tmp_path: Path, value: bytes) -> None:
    write_mark(tmp_path, TASK, MARK)
    [attribute] = (name for name in os.listxattr(tmp_path) if name.startswith("user."))
    os.setxattr(tmp_path, attribute, value)
    assert read_mark(tmp_path, TASK) is None


def test_only_a_restart_of_the_service_that_has_warned_accepts_the_data() -> None:
    restarted = replace(TASK, spec=replace(TASK.spec, force_update=1))
    warned = replace(MARK, warned_by=TASK.service_id)
    assert warned.is_accepted_by(restarted)
    assert not warned.is_accepted_by(TASK)
    assert not warned.is_accepted_by(replace(restarted, service_id="made-again"))
    assert not MARK.is_accepted_by(restarted), "this restart was the interruption"


def test_directories_and_hidden_files_are_no_data(tmp_path: Path) -> None:
    (tmp_path / ".app/db").mkdir(parents=True)
    (tmp_path / ".gitkeep").touch()
    assert is_empty(tmp_path)
    assert not is_empty(tmp_path / ".gitkeep"), "a mounted file is not set up"
    (tmp_path / ".app/db/rows").touch()
    assert not is_empty(tmp_path)
