"""File descriptors are reserved for the node's own work, and a lack of them is reported."""

import os
from contextlib import ExitStack
from pathlib import Path

import pytest

from cluster.engine.client import EngineClient
from cluster.errors import FatalStorageError, Unavailable
from cluster.executor.mounts.task_files import TaskFiles
from cluster.system.durable_files import write_atomically
from cluster.system.open_files import is_reserved
from tests.support.open_file_limit import open_file_limit

MOST = 400


def test_a_quarter_of_the_descriptors_is_reserved_and_half_of_it_for_administrators() -> None:
    with ExitStack() as stack, open_file_limit(MOST):
        others = administrators = 0
        while True:
            descriptor = os.open("/dev/null", os.O_RDONLY)
            stack.callback(os.close, descriptor)
            if is_reserved(descriptor, for_administrators=True):
                break
            others += not is_reserved(descriptor)
            administrators += 1
        assert administrators - others == MOST // 8
        # whoever has work of the node's own to do can go on
        for _ in range(MOST // 8 - 1):
            stack.callback(os.close, os.open("/dev/null", os.O_RDONLY))


def test_a_lack_of_descriptors_is_not_blamed_on_the_disk(tmp_path: Path) -> None:
    with (
        open_file_limit(3),
        pytest.raises(FatalStorageError, match=r"Too many.*allow more open files"),
    ):
        write_atomically(tmp_path / "file", [b"text"])


def test_files_of_tasks_are_listed_again_once_there_are_descriptors(tmp_path: Path) -> None:
    files = TaskFiles(tmp_path)
    with open_file_limit(3), pytest.raises(Unavailable, match="Too many open files"):
        _ = files.task_ids
    assert files.task_ids == ()


async def test_an_engine_that_cannot_be_queried_for_lack_of_descriptors_is_no_error(
    tmp_path: Path,
) -> None:
    async with EngineClient(tmp_path / "none.sock") as engine:
        with open_file_limit(3):
            assert await engine.newest_version() is None
