"""Counters of containers and hosts are read from the kernel's files, of both cgroup versions."""

import os
import shutil
from collections.abc import Mapping
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.features.usage.node import control_groups
from cluster.features.usage.node.control_groups import (
    read_file,
)
from cluster.features.usage.node.reader import RunningContainer, UsageReader, uptime_s
from cluster.model.ids import TaskId
from cluster.model.messages.usage import TaskCounters
from cluster.system.control_groups import GroupMount, group_directories, group_mounts
from tests.unit.cluster.features.usage.recorded_hosts import (
    CONTAINER,
    PID,
    UPTIME_S,
    VERSION_1,
    VERSION_2,
    write_host,
)

RUNNING = RunningContainer(TaskId("t"), CONTAINER, PID)
NOW = 1_700_000_000.0


def read(root: Path, files: Mapping[str, str]) -> TaskCounters:
    write_host(root, files)
    [task] = UsageReader(root, lambda: UPTIME_S).read([RUNNING], "", NOW).tasks
    return replace(task, by_device={})  # the tests of the metrics look at that


def test_cgroup_version_1_is_read(tmp_path: Path) -> None:
    assert read(tmp_path, VERSION_1) == TaskCounters(
        task_id=TaskId("t"),
        container_id=CONTAINER,
        started_at=NOW - 100,
        cpu_s=8023.799504453,
        cpu_user_s=6370.29,
        cpu_system_s=1653.5,
        memory_usage_bytes=468623360,
        memory_bytes=468623360 - 18800640,
        memory_rss_bytes=420405248,
        memory_cache_bytes=31641600,
        memory_limit_bytes=64 << 20,
        received_bytes=6304,
        received_packets=17,
        sent_bytes=5302,
        sent_packets=8,
        read_bytes=5096,
        written_bytes=8192,
        reads=1,
        writes=2,
        processes=3,
    )


def test_cgroup_version_2_is_read(tmp_path: Path) -> None:
    assert read(tmp_path, VERSION_2) == TaskCounters(
        task_id=TaskId("t"),
        container_id=CONTAINER,
        started_at=NOW - 100,
        cpu_s=6.28,
        cpu_user_s=5.97,
        cpu_system_s=0.31,
        memory_usage_bytes=21938176,
        memory_bytes=21938176 - 10752000,
        memory_rss_bytes=8224768,
        memory_cache_bytes=12849152,
        memory_limit_bytes=64 << 20,
        received_bytes=6304,
        received_packets=17,
        sent_bytes=5302,
        sent_packets=8,
        read_bytes=2099200 + 10489856,
        written_bytes=2097152 + 8388608,
        reads=18 + 163,
        writes=2 + 66,
        processes=3,
    )


def test_a_host_counts_only_its_physical_devices(tmp_path: Path) -> None:
    write_host(tmp_path, VERSION_1)
    host = UsageReader(tmp_path).read([], str(tmp_path), NOW).host
    assert (host.cores, host.load1) == (2, 45.54)
    assert host.cpu_s == (494127 + 141569 + 157194 + 0 + 7809 + 20938) / 100
    assert host.memory_bytes == (24683724 - 21733588) * 1024
    assert 0 < host.disk_bytes < host.disk_total_bytes
    assert (host.received_bytes, host.sent_bytes) == (1338936904, 2091968), "all but software"
    (tmp_path / "sys/class/net/ifb0/device").mkdir(parents=True)
    assert UsageReader(tmp_path).read([], "/nowhere", NOW).host.received_bytes == 0


def test_a_device_that_is_part_of_another_counts_once(tmp_path: Path) -> None:
    """With accelerated networking, Azure has two: ``eth0`` counts the traffic of both."""
    write_host(tmp_path, VERSION_2)
    devices = tmp_path / "sys/class/net"
    for name in ("eth0", "vethf3a"):
        (devices / name / "device").mkdir(parents=True)
    assert UsageReader(tmp_path).read([], "", NOW).host.received_bytes == 1338936904 + 5000
    (devices / "vethf3a/master").symlink_to("../eth0")
    assert UsageReader(tmp_path).read([], "", NOW).host.received_bytes == 1338936904


@pytest.mark.parametrize("files", [VERSION_1, VERSION_2], ids=["version 1", "version 2"])
def test_ended_containers_are_left_out(tmp_path: Path, files: Mapping[str, str]) -> None:
    write_host(tmp_path, files)
    reader = UsageReader(tmp_path)
    gone = RunningContainer(TaskId("u"), "d" * 64, PID + 1)
    assert [one.task_id for one in reader.read([gone, RUNNING], "", NOW).tasks] == ["t"]
    for group in list(tmp_path.glob(f"sys/fs/cgroup/**/*{CONTAINER}*")):
        shutil.rmtree(group)  # its process ID belongs to another process now
    assert reader.read([RUNNING], "", NOW).tasks == ()


def test_a_container_that_ends_while_it_is_read_is_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else its container would end with memory and transferred bytes of 0."""
    write_host(tmp_path, VERSION_2)
    read_files = []
    read_file = control_groups.read_file

    def read_last(path: str) -> bytes:
        content = read_file(path)
        if CONTAINER in path:
            read_files.append(path)
            shutil.rmtree(Path(path).parent)
        return content

    monkeypatch.setattr(control_groups, "read_file", read_last)
    assert UsageReader(tmp_path).read([RUNNING], "", NOW).tasks == ()
    assert len(read_files) == 1


@pytest.mark.parametrize("files", [VERSION_1, VERSION_2], ids=["version 1", "version 2"])
def test_a_container_in_the_host_network_has_no_traffic(
    tmp_path: Path, files: Mapping[str, str]
) -> None:
    write_host(tmp_path, files)
    link = tmp_path / f"proc/{PID}/ns/net"
    link.unlink()
    link.symlink_to((tmp_path / "proc/self/ns/net").readlink())
    [task] = UsageReader(tmp_path).read([RUNNING], "", NOW).tasks
    assert (task.received_bytes, task.sent_packets) == (0, 0)
    assert task.processes > 0


def test_a_reused_process_id_is_left_out(tmp_path: Path) -> None:
    """Without the engine's events a container may have ended, and its process ID be in use."""
    write_host(tmp_path, VERSION_2)
    former = RunningContainer(TaskId("t"), "d" * 64, PID)
    assert UsageReader(tmp_path).read([former], "", NOW).tasks == ()


def test_long_kernel_files_are_read_to_the_end() -> None:
    """It returns 4 KiB at a time, which is 30 network devices."""
    maps = "/proc/self/maps"
    assert read_file(maps).splitlines()[-1] == Path(maps).read_bytes().splitlines()[-1]


def test_missing_controllers_count_zero(tmp_path: Path) -> None:
    """As on a Raspberry Pi, whose kernel starts without that of memory."""
    files = {
        name: "".join(
            line
            for line in content.splitlines(keepends=True)
            if "memory" not in line and "blkio" not in line
        )
        if name in {"proc/self/mountinfo", f"proc/{PID}/cgroup"}
        else content
        for name, content in VERSION_1.items()
    }
    task = read(tmp_path, files)
    assert (task.memory_bytes, task.read_bytes, task.cpu_user_s) == (0, 0, 6370.29)


def test_the_cgroup_is_that_of_the_container() -> None:
    mounts = group_mounts("42 32 0:39 /yard /groups rw - cgroup2 cgroup2 rw,nsdelegate\n")
    assert mounts == {"": GroupMount("/groups", "/yard")}
    below = f"0::/yard/docker-{CONTAINER}.scope/init.scope\n"
    assert group_directories(mounts, below, CONTAINER) == {"": f"/groups/docker-{CONTAINER}.scope"}


def test_the_start_time_of_a_process_is_relative_to_the_boot() -> None:
    started = int(Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19])
    assert 0 < uptime_s() - started / os.sysconf("SC_CLK_TCK") < 3600
