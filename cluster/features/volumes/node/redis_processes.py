"""Looks at the processes of Redis and its kin from the node, for `redis_saves`.

It reads ``/proc`` (see proc(5)), so it needs no program in the image, and also finds a server that
a script has started beside others. All functions block, and raise `OSError` if the process is gone.
"""

import contextlib
import os
import posixpath
import socket
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from cluster.executor.ports.tcp_sockets import listeners
from cluster.model.spec_struct import Json
from cluster.system import libc
from cluster.system.control_groups import UNIFIED, group_directories, group_mounts
from cluster.system.durable_files import closing_descriptor
from stack.engine_api.databases import REDIS_SERVERS
from stack.engine_api.host_paths import is_within, normal_path

_MAX_FILE_BYTES: Final = 256 * 1024  # the commented redis.conf has half of that
_ACCEPTS: Final = "00010000"  # the flags of a listening socket in /proc/net/unix
_CAP_DAC_OVERRIDE: Final = 1 << 1


class RedisProcess(NamedTuple):
    """A server, with the name of its program."""

    pid: int
    program: str

    @property
    def proc(self) -> Path:
        """Its directory in ``/proc``."""
        return Path(f"/proc/{self.pid}")

    @property
    def data(self) -> Path:
        """The directory of its files, which is its working directory."""
        return self.proc / "cwd"

    def volume_in(self, inspected: Json) -> str:
        """Return the volume that has its files, if it runs in this running container; else ""."""
        first = Path(f"/proc/{inspected['State']['Pid']}")
        if not (first / "ns/mnt").samefile(self.proc / "ns/mnt"):
            return ""
        directory = str(self.data.readlink())
        mounts = {normal_path(mount["Destination"]): mount for mount in inspected["Mounts"]}
        around = [target for target in mounts if is_within(directory, target)]
        return str(mounts[max(around, key=len)].get("Name", "")) if around else ""

    def has_open_log(self) -> bool:
        """Whether it has an append-only file open, to which it adds each write at once."""
        return any(name.endswith(".aof") for name in self._open_files())

    def addresses(self) -> list[str | tuple[str, int]]:
        """Return the paths of its sockets, and then its TCP addresses by their ports."""
        own = set(self._open_files())
        paths = []
        for line in (self.proc / "net/unix").read_text(errors="replace").splitlines():
            fields = line.split(maxsplit=7)
            if fields[7:] and fields[3] == _ACCEPTS and f"socket:[{fields[6]}]" in own:
                paths.append(fields[7])
        ports = []
        for listener in listeners(self.pid):
            if f"socket:[{listener.inode}]" in own:
                loopback = "127.0.0.1" if listener.address.version == 4 else "::1"
                host = loopback if listener.address.is_unspecified else str(listener.address)
                ports.append((host, listener.port))
        return [*paths, *sorted(ports, key=lambda address: address[1])]

    def connect(self, address: str | tuple[str, int], timeout_s: float) -> socket.socket:
        """Return a connection to one of its `addresses`."""
        with contextlib.ExitStack() as on_failure, contextlib.ExitStack() as held:
            if isinstance(address, str):
                address = held.enter_context(self._opened(address))
                family = socket.AF_UNIX
            else:
                held.enter_context(libc.in_network_namespace(self.proc / "ns/net"))
                family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
            connection = on_failure.enter_context(socket.socket(family))
            connection.settimeout(timeout_s)
            connection.connect(address)
            on_failure.pop_all()
            return connection

    def read(self, path: str) -> str:
        """Return the beginning of a regular file of its container; "" if there is none."""
        with contextlib.suppress(OSError), self._opened(path) as opened:
            facts = Path(opened).stat()
            if stat.S_ISREG(facts.st_mode) and facts.st_size:  # a file of the kernel may block
                with Path(opened).open("rb") as file:
                    return file.read(_MAX_FILE_BYTES).decode(errors="surrogateescape")
        return ""

    def has_file(self, name: str) -> bool:
        """Whether the directory of its files has an entry."""
        return os.path.lexists(self.data / posixpath.basename(name))

    def may_replace(self, name: str, inspected: Json) -> bool:
        """Whether permissions and mounts let it put a new file in the place of one of its files."""
        path = posixpath.join(self.data.readlink(), name)
        is_mounted = any(normal_path(one["Destination"]) == path for one in inspected["Mounts"])
        if is_mounted or os.statvfs(self.data).f_flag & os.ST_RDONLY:
            return False
        status = _table(self.proc / "status")
        directory = self.data.stat()
        if int(status["CapEff:"][0], 16) & _CAP_DAC_OVERRIDE:
            return True
        if str(directory.st_uid) == status["Uid:"][-1]:
            return bool(directory.st_mode & stat.S_IWUSR)
        if str(directory.st_gid) in (status["Gid:"][-1], *status["Groups:"]):
            return bool(directory.st_mode & stat.S_IWGRP)
        return bool(directory.st_mode & stat.S_IWOTH)

    def free_memory_bytes(self, container_id: str) -> int:
        """Return how much more memory both the node and the limit of its container allow."""
        free_bytes = int(_table(Path("/proc/meminfo"))["MemAvailable:"][0]) * 1024
        mounts = group_mounts(Path("/proc/self/mountinfo").read_text())
        groups = group_directories(mounts, (self.proc / "cgroup").read_text(), container_id)
        # The cache of files does not count as used, since the kernel drops it before it kills.
        if "memory" in groups:
            counts = _table(Path(groups["memory"], "memory.stat"))
            limit = counts["hierarchical_memory_limit"][0]
            used = (counts["total_rss"], counts["total_shmem"])
        elif UNIFIED in groups and Path(groups[UNIFIED], "memory.max").exists():
            counts = _table(Path(groups[UNIFIED], "memory.stat"))
            limit = Path(groups[UNIFIED], "memory.max").read_text().strip()
            used = (counts["anon"], counts["shmem"])
        else:
            return free_bytes
        if limit == "max":
            return free_bytes
        return min(free_bytes, int(limit) - sum(int(count[0]) for count in used))

    def _open_files(self) -> Iterator[str]:
        for descriptor in (self.proc / "fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # a client has just left
                yield str(descriptor.readlink())

    @contextlib.contextmanager
    def _opened(self, path: str) -> Iterator[str]:
        """Yield a name for a path of its container, whose links cannot lead to the node's files."""
        whole = posixpath.join(self.data.readlink(), path)
        with (
            closing_descriptor(os.open(self.proc / "root", os.O_PATH)) as root,
            closing_descriptor(libc.open_in_root(root, whole)) as descriptor,
        ):
            yield f"/proc/self/fd/{descriptor}"


def redis_processes() -> list[RedisProcess]:
    """Return the servers on this node, without the children in which they save."""
    parents = {}
    for name in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208 - this is twice as quick
        with contextlib.suppress(OSError):  # it has just ended
            program = Path(f"/proc/{name}/comm").read_text(errors="replace").rstrip("\n")
            if program in REDIS_SERVERS:
                process = RedisProcess(int(name), program)
                parents[process] = int(_table(process.proc / "status")["PPid:"][0])
    pids = {process.pid for process in parents}
    return [process for process, parent in parents.items() if parent not in pids]


def _table(path: Path) -> dict[str, list[str]]:
    """Return the words of each line of a file of the kernel, by the first one."""
    lines = map(str.split, path.read_text(errors="replace").splitlines())
    return {words[0]: words[1:] for words in lines if words}
