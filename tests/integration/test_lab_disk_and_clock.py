"""A host of the lab can have a disk that fills and a clock that jumps, and the machine keeps its own."""

from collections.abc import Iterator
from datetime import datetime

import pytest

from tools.lab.disk import FILE_SYSTEMS, FileSystem
from tools.lab.host import run
from tools.lab.lab import Lab
from tools.lab.warm_start import WarmStarts

MIB = 1 << 20
DAY_S = 86400


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with WarmStarts() as starts, Lab("lab-disk") as lab:
        lab.warm_starts = starts
        lab.up(1, stackd=True, images=())
        yield lab
    assert str(lab.state) not in run("losetup", "--list").stdout


@pytest.mark.parametrize("file_system", FILE_SYSTEMS)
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


@pytest.mark.parametrize("days", [90, -2, 0])
def test_the_clock_of_a_running_stackd_jumps(lab: Lab, days: int) -> None:
    lab.give_clock(1)
    lab.set_clock(1, days * DAY_S)
    lab.stackd(1, "POST", "/swarm/init", {"ListenAddr": f"{lab.host(1).address}:2377"})
    created = datetime.fromisoformat(lab.stackd(1, "GET", "/swarm")["CreatedAt"])
    lab.stackd(1, "POST", "/swarm/leave?force=1")
    assert round((created.timestamp() - (lab.state / "lock").stat().st_mtime) / DAY_S) == days
