"""Pushes, transfers, pulls and kept logs leave the last inodes of a real file system alone."""

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.executor.disks import measure, wait_full
from cluster.features.logs.node.directory import LogDirectory
from cluster.features.registry.storage.blob_files import BlobFiles, NoSpace
from cluster.features.volumes.node.files import room_at


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    options = "size=1g,nr_inodes=200"
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", tmp_path], check=True)
    yield tmp_path
    subprocess.run(["umount", tmp_path], check=True)


async def test_a_disk_with_space_and_few_inodes_has_no_room(disk: Path) -> None:
    before = measure([str(disk)])
    BlobFiles(disk).check_space(1)
    assert min(room_at(disk), LogDirectory(disk).room_bytes()) > 0
    for number in range(195):
        (disk / str(number)).touch()
    with pytest.raises(NoSpace, match="free inodes, and 10 must stay free"):
        BlobFiles(disk).check_space(1)
    assert room_at(disk) == 0
    assert LogDirectory(disk).room_bytes() < 0
    assert [await asyncio.wait_for(wait_full(before, slack_bytes=0), 60)] == before
