"""A host of the lab can have a disk that fills, and the machine keeps its own."""

from collections.abc import Iterator

import pytest

from tools.lab.disk import FILE_SYSTEMS, FileSystem
from tools.lab.host import run
from tools.lab.lab import Lab

MIB = 1 << 20


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab("lab-disk") as lab:
        lab.up(1, images=())
        yield lab
    assert str(lab.state) not in run("losetup", "--list").stdout


@pytest.mark.parametrize("file_system", FILE_SYSTEMS)
@pytest.mark.variant(of="test_power_off_ends_every_process_and_keeps_the_disk")
def test_a_disk_fills_and_keeps_only_synced_files_in_a_crash(
    lab: Lab, file_system: FileSystem
) -> None:
    volume = lab.engine(1, "POST", "/volumes/create", {"Name": file_system})["Mountpoint"]
    lab.give_disk(1, 400 * MIB, file_system)
    write = ("dd", "if=/dev/zero", f"of={volume}/synced", "bs=1M", "count=8", "conv=fsync")
    lab.fill_disk(1, 50 * MIB)
    assert lab.free_bytes(1) == pytest.approx(50 * MIB, abs=2 * MIB)
    lab.fill_disk(1)
    assert "No space left" in lab.enter(1, *write, check=False).stderr
    lab.free_disk(1)
    lab.enter(1, *write)
    lab.path_in(1, f"{volume}/unsynced").write_text("lost")
    lab.crash(1)
    lab.poweron(1)
    lab.take_disk(1)
    files = {file.name: file.stat().st_size for file in lab.path_in(1, volume).iterdir()}
    assert files["synced"] == 8 * MIB
    assert not files.get("unsynced")
