"""Reads the counters of CPU, memory, disk and network of containers and their host from the kernel.

`control_groups` has CPU, memory and disks of a container, its network namespace has the traffic.
The engine is not needed. Files are opened anew each time: kept open they would save 2 ms for 50
containers, every 15 s, and occupy 400 descriptors.
"""

import os
import time
from collections.abc import Callable, Iterable, Mapping
from functools import cache, partial
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import asdict

from cluster.features.usage.node.control_groups import (
    read_file,
    read_group,
)
from cluster.model.messages.network_counters import Traffic, device_traffic, total_traffic
from cluster.model.messages.usage import HostCounters, TaskCounters, UsageCounters
from cluster.model.tasks.observed_container import RunningContainer
from cluster.system.control_groups import GroupMount, group_directories, group_mounts

_TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")
_MOST_INTERFACES: Final = 64
"""More are shown as their sum only: a container with NET_ADMIN can make any number."""

_START_FIELD: Final = 19
"""Of ``/proc/PID/stat`` after the name: when the process started, in ticks since the boot."""

_MEMORY_LINES: Final = 3
"""``/proc/meminfo`` begins with MemTotal, MemFree and MemAvailable."""

_MOUNT_POINT_FIELD: Final = 4  # of a line of ``mountinfo``

_BUSY: Final = (0, 1, 2, 5, 6, 7)
"""The fields of a processor in ``/proc/stat`` that are not idle: user, nice, system, irq, softirq
and steal. Time of virtual machines is in the first two already."""

_SOFTWARE_DEVICES: Final = ("lo", "veth", "docker", "br-", "virbr", "stk", "ifb", "dummy", "tap")
"""What names of devices begin with that only pass on traffic within the host."""


def uptime_s() -> float:
    """Return the time since the boot from which the kernel counts the start of processes.

    ``/proc/uptime`` has another one in an LXC container.
    """
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class _Place(NamedTuple):
    """What stays as it is while a container runs."""

    directories: dict[str, str]
    started_at: float
    has_network: bool  # of its own


class UsageReader:
    """Reads all counters of a node; its methods block, for a few milliseconds."""

    def __init__(self, root: Path, uptime: Callable[[], float] = uptime_s) -> None:
        """Read below `root`, in which are ``proc`` and ``sys``; `uptime` as `uptime_s`."""
        self._root = str(root).rstrip("/")
        self._uptime = uptime
        self._proc = f"{self._root}/proc"
        self._devices = root / "sys/class/net"
        self._is_hardware: dict[str, bool] = {}
        self._device_of = cache(partial(_mounted_device, f"{self._proc}/self/mountinfo"))
        self._disk_name = cache(partial(_disk_name, root))
        self._mounts: dict[str, GroupMount] = {}
        self._places: dict[RunningContainer, _Place] = {}

    def read(self, containers: Iterable[RunningContainer], disk: str, now: float) -> UsageCounters:
        """Read the counters of the host and of the containers that still run.

        `disk` is a directory on the disk that is reported for the host, `now` the time in seconds
        since 1970.

        Raises:
            OSError: ``/proc`` cannot be read.
        """
        if not self._mounts:
            self._mounts = group_mounts(read_file(f"{self._proc}/self/mountinfo").decode())
        host = self._read_host(disk)
        places: dict[RunningContainer, _Place] = {}
        tasks = []
        for container in containers:
            try:
                place = self._places.get(container) or self._find(container, now)
                tasks.append(self._read_task(container, place))
            except OSError, ValueError:  # it has ended meanwhile, perhaps during the read
                continue
            places[container] = place
        self._places = places
        return UsageCounters(at=now, host=host, tasks=tuple(tasks))

    def _find(self, container: RunningContainer, now: float) -> _Place:
        process = f"{self._proc}/{container.pid}"
        groups = read_file(f"{process}/cgroup").decode()
        if container.container_id not in groups:  # it ended while the engine was silent
            raise ProcessLookupError(f"process {container.pid} is of another container or none")
        directories = group_directories(self._mounts, groups, container.container_id)
        stat = read_file(f"{process}/stat").rpartition(b")")[2].split()
        age_s = self._uptime() - int(stat[_START_FIELD]) / _TICKS_PER_S
        return _Place(
            {key: self._root + directory for key, directory in directories.items()},
            now - max(age_s, 0.0),
            Path(f"{process}/ns/net").readlink() != Path(f"{self._proc}/self/ns/net").readlink(),
        )

    def _read_task(self, container: RunningContainer, place: _Place) -> TaskCounters:
        # Read the network first. If the group still exists afterwards, the PID was not reused.
        devices = f"{self._proc}/{container.pid}/net/dev"
        interfaces = device_traffic(read_file(devices)) if place.has_network else {}
        interfaces.pop("lo", None)
        group = read_group(place.directories)
        disks = {
            member: {self._disk_name(number): value for number, value in parts.items()}
            for member, parts in group.pop("by_device", {}).items()
        }
        return TaskCounters(
            task_id=container.task_id,
            container_id=container.container_id,
            started_at=place.started_at,
            by_device=disks | _by_interface(interfaces),
            **asdict(total_traffic(interfaces.values())),
            **group,
        )

    def _read_host(self, disk: str) -> HostCounters:
        """Read the host's counters; `disk` is a directory on the disk to report, "" for none.

        Raises:
            OSError: ``/proc`` cannot be read.
        """
        processors = [
            line for line in read_file(f"{self._proc}/stat").splitlines() if line.startswith(b"cpu")
        ]
        total = processors[0].split()[1:]
        lines = read_file(f"{self._proc}/meminfo").splitlines()[:_MEMORY_LINES]
        memory = dict(line.split()[:2] for line in lines)  # names with numbers of KiB
        memory_bytes = int(memory[b"MemTotal:"]) * 1024
        used, size = _disk(disk)
        interfaces = self._interfaces()
        traffic = total_traffic(interfaces.values())
        return HostCounters(
            cores=len(processors) - 1,
            cpu_s=sum(int(total[field]) for field in _BUSY) / _TICKS_PER_S,
            memory_bytes=memory_bytes - int(memory[b"MemAvailable:"]) * 1024,
            memory_total_bytes=memory_bytes,
            disk_bytes=used,
            disk_total_bytes=size,
            received_bytes=traffic.received_bytes,
            sent_bytes=traffic.sent_bytes,
            load1=float(read_file(f"{self._proc}/loadavg").split(maxsplit=1)[0]),
            disk_device=self._device_of(disk) if size else "",
            by_device=_by_interface(interfaces),
        )

    def _interfaces(self) -> dict[str, Traffic]:
        """Read the host's hardware, so that bridges, VLANs and tunnels do not count twice.

        A device below another hardware device is left out: on Azure, the upper one also counts the
        traffic of the faster device below it. A host in a container has no hardware: then all
        devices that lead out of it count.
        """
        devices = device_traffic(read_file(f"{self._proc}/self/net/dev"))
        known = self._is_hardware
        self._is_hardware = {
            name: known[name] if name in known else (self._devices / name / "device").exists()
            for name in devices
        }
        hardware = {
            name: devices[name]
            for name, found in self._is_hardware.items()
            if found and not (self._devices / name / "master/device").exists()
        }
        return hardware or {
            name: found for name, found in devices.items() if not name.startswith(_SOFTWARE_DEVICES)
        }


def _by_interface(interfaces: Mapping[str, Traffic]) -> dict[str, dict[str, int]]:
    if len(interfaces) > _MOST_INTERFACES:
        return {}
    return {
        member: {name: getattr(traffic, member) for name, traffic in interfaces.items()}
        for member in Traffic.__struct_fields__
    }


def _disk_name(root: Path, number: str) -> str:
    """Return ``/dev/sda`` for ``8:0``, or the number if the kernel has no name for it."""
    try:
        return f"/dev/{(root / 'sys/dev/block' / number).readlink().name}"
    except OSError:
        return number


def _mounted_device(mountinfo: str, directory: str) -> str:
    """Return the source of the mount that has a directory, as ``df`` shows it."""
    path = Path(directory).resolve()
    found = {"": ""}
    for line in read_file(mountinfo).decode(errors="replace").splitlines():
        place, _, system = line.partition(" - ")
        point = place.split()[_MOUNT_POINT_FIELD]
        if path.is_relative_to(point):
            found[point] = system.split(" ")[1]
    return found[max(found, key=len)]


def _disk(directory: str) -> tuple[int, int]:
    """Return the used bytes and the size of the disk on which a directory is, as ``df`` does.

    The size is without what is reserved for root, so that a full disk is at 100 %.
    """
    try:
        disk = os.statvfs(directory)
    except OSError:  # it is "", or not on this host, as in a container
        return 0, 0
    used = (disk.f_blocks - disk.f_bfree) * disk.f_frsize
    return used, used + disk.f_bavail * disk.f_frsize
