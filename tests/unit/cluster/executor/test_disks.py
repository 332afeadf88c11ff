from pathlib import Path

from cluster.executor.disks import Disk, engine_directories, measure, nearly_full


def test_each_disk_is_measured_once(tmp_path: Path) -> None:
    [disk] = measure([str(tmp_path / "missing"), str(tmp_path), str(tmp_path.parent)])
    assert disk.directory == str(tmp_path)
    assert min(disk.free_bytes, disk.reserve_bytes) > 0


def test_a_reported_disk_needs_more_than_its_reserve() -> None:
    def states(*free: int) -> list[bool]:
        reported: list[str] = []
        found = []
        for one in free:
            reported = [disk.directory for disk in nearly_full([Disk("/d", one, 100)], reported)]
            found.append(bool(reported))
        return found

    assert states(100, 99, 101, 124, 125, 101) == [False, True, True, True, False, False]


def test_images_in_the_containerd_of_the_host_have_their_own_directory() -> None:
    info = {"DockerRootDir": "/data", "Containerd": {"Address": "/run/containerd/containerd.sock"}}
    assert engine_directories(info) == ("/data",)
    store = [["driver-type", "io.containerd.snapshotter.v1"]]
    assert engine_directories({**info, "DriverStatus": store}) == ("/data", "/var/lib/containerd")


def test_a_disk_with_few_inodes_is_nearly_full_and_says_so() -> None:
    disk = Disk("/d", 900, 50, 1000, free_inodes=4, reserve_inodes=5, total_inodes=128)
    assert nearly_full([disk, disk._replace(free_inodes=5)]) == [disk]
    assert disk.used_share == 124 / 128
    assert "4 free inodes, of which 5 must" in str(disk)


def test_a_file_system_without_inodes_is_judged_by_its_bytes() -> None:
    disk = Disk("/d", 750, 50, 1000)
    assert not nearly_full([disk])
    assert disk.used_share == 0.25
    assert "inodes" not in str(disk)
