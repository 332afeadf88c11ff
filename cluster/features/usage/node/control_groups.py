"""Reads CPU, memory and disk use of a container from its control groups, version 1 or 2.

With version 1 each controller has a hierarchy of its own, with version 2 there is one for all. A
host that mounts both has its controllers in version 1. What a kernel does not count is missing from
its files, or the files are missing; then the value is 0.

References: ``Documentation/admin-guide/cgroup-v1`` and ``cgroup-v2.rst`` of Linux.
"""

import io
import os
from collections.abc import Mapping
from typing import Any, Final

from cluster.system.control_groups import UNIFIED

_TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")
_UNLIMITED_BYTES: Final = 1 << 62
"""Version 1 writes "no limit" as the highest number of pages."""

Counters = dict[str, Any]
"""What is counted for a control group, by the member of `TaskCounters`.

Disks in ``by_device`` have their numbers as names: ``254:0``.
"""

_ByDisk = dict[bytes, dict[str, int]]


def read_group(directories: Mapping[str, str]) -> Counters:
    """Read the counters of a control group.

    Raises:
        OSError: it does not exist any more.
    """
    if "memory" in directories or "cpuacct" in directories:
        return _read_version_1(directories)
    if UNIFIED in directories:
        return _read_version_2(directories[UNIFIED])
    return {}


def read_file(path: str) -> bytes:
    """Return the content of a file of the kernel.

    It reads to the end, as the kernel returns lists such as mounts in parts of at most 4 KiB.
    """
    with io.FileIO(path) as file:
        return file.readall()


def _read_version_1(directories: Mapping[str, str]) -> Counters:
    cpu = directories.get("cpuacct", "")
    memory = directories.get("memory", "")
    disk = directories.get("blkio", "")
    processes = directories.get("pids", "")
    usage = int(read_file(f"{cpu}/cpuacct.usage")) if cpu else 0
    times = _pairs(read_file(f"{cpu}/cpuacct.stat")) if cpu else {}
    used = int(read_file(f"{memory}/memory.usage_in_bytes")) if memory else 0
    stat = _pairs(read_file(f"{memory}/memory.stat")) if memory else {}
    limit = int(stat.get(b"hierarchical_memory_limit", 0))
    transferred = _operations(f"{disk}/blkio.throttle.io_service_bytes_recursive") if disk else {}
    operations = _operations(f"{disk}/blkio.throttle.io_serviced_recursive") if disk else {}
    return {
        "cpu_s": usage / 1e9,
        "cpu_user_s": int(times.get(b"user", 0)) / _TICKS_PER_S,
        "cpu_system_s": int(times.get(b"system", 0)) / _TICKS_PER_S,
        "memory_usage_bytes": used,
        "memory_bytes": _without_inactive(used, int(stat.get(b"total_inactive_file", 0))),
        "memory_rss_bytes": int(stat.get(b"total_rss", 0)),
        "memory_cache_bytes": int(stat.get(b"total_cache", 0)),
        "memory_limit_bytes": limit if limit < _UNLIMITED_BYTES else 0,
        **_with_sums(
            read_bytes=transferred.get(b"Read", {}),
            written_bytes=transferred.get(b"Write", {}),
            reads=operations.get(b"Read", {}),
            writes=operations.get(b"Write", {}),
        ),
        "processes": _number(f"{processes}/pids.current") if processes else 0,
    }


def _read_version_2(directory: str) -> Counters:
    used = _number(f"{directory}/memory.current")
    limit = _number(f"{directory}/memory.max")
    stat = _pairs(_optional(f"{directory}/memory.stat"))
    disk = _device_counters(_optional(f"{directory}/io.stat"))
    processes = _number(f"{directory}/pids.current")
    # Read this last, as every group has it. If it still exists, no file above was missing merely
    # because the group had ended.
    times = _pairs(read_file(f"{directory}/cpu.stat"))
    return {
        "cpu_s": int(times.get(b"usage_usec", 0)) / 1e6,
        "cpu_user_s": int(times.get(b"user_usec", 0)) / 1e6,
        "cpu_system_s": int(times.get(b"system_usec", 0)) / 1e6,
        "memory_usage_bytes": used,
        "memory_bytes": _without_inactive(used, int(stat.get(b"inactive_file", 0))),
        "memory_rss_bytes": int(stat.get(b"anon", 0)),
        "memory_cache_bytes": int(stat.get(b"file", 0)),
        "memory_limit_bytes": limit,
        **_with_sums(
            read_bytes=disk.get(b"rbytes", {}),
            written_bytes=disk.get(b"wbytes", {}),
            reads=disk.get(b"rios", {}),
            writes=disk.get(b"wios", {}),
        ),
        "processes": processes,
    }


def _without_inactive(used: int, inactive: int) -> int:
    """Return memory without inactive file cache, as ``docker stats`` does."""
    return used - inactive if inactive < used else used


def _pairs(content: bytes) -> dict[bytes, bytes]:
    """Read lines of a name and a number."""
    words = content.split()
    return dict(zip(words[::2], words[1::2], strict=False))


def _with_sums(**by_device: dict[str, int]) -> Counters:
    sums = {member: sum(parts.values()) for member, parts in by_device.items()}
    return {**sums, "by_device": by_device}


def _operations(path: str) -> _ByDisk:
    """Read lines such as ``254:0 Read 4096``."""
    found: _ByDisk = {}
    for line in _optional(path).splitlines():
        words = line.split()
        if len(words) == 3:  # the last line has the total of all
            found.setdefault(words[1], {})[words[0].decode()] = int(words[2])
    return found


def _device_counters(content: bytes) -> _ByDisk:
    """Read lines such as ``254:0 rbytes=4096 wbytes=0``."""
    found: _ByDisk = {}
    disk = ""
    for word in content.split():
        key, is_pair, value = word.partition(b"=")
        if not is_pair:
            disk = word.decode()
        elif value.isdigit():  # some controllers add fractions
            found.setdefault(key, {})[disk] = int(value)
    return found


def _number(path: str) -> int:
    """Read a file with one number; 0 for ``max`` and without the file."""
    content = _optional(path).strip()
    return int(content) if content.isdigit() else 0


def _optional(path: str) -> bytes:
    try:
        return read_file(path)
    except FileNotFoundError:  # the controller is off
        return b""
