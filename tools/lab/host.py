"""A host of the lab in the kernel: its names, control groups and processes."""

import contextlib
import hashlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, cast

ROOT = Path(__file__).resolve().parents[2]
DOCKER_CLIENT = ROOT / ".lab/tools/docker-client/usr/bin/docker"
"""The `docker` command of tests and labs, once `scripts/fetch-test-tools` has fetched it."""
CGROUPS = Path("/sys/fs/cgroup")
NETNS = Path("/run/netns")
END_LIMIT_S = 120  # for a program after its signal, on a busy machine

Service = Literal["engine", "netd", "stackd"]
Families = Literal["both", "ipv4", "ipv6"]


class LabError(Exception):
    """The lab could not do what was asked; one line says why."""


@dataclass(frozen=True)
class Host:
    """Names and places of one host, whether they exist or not."""

    index: int  # from 1
    address4: str
    address6: str
    directory: Path
    label: str  # unique on the machine: network namespace and control group carry it

    @property
    def name(self) -> str:
        """The host's own name, h1 for the first."""
        return f"h{self.index}"

    @property
    def families(self) -> Families:
        """Which of its addresses its link has: both, unless `Lab.set_families` said otherwise."""
        chosen = self.directory / "families"
        return cast("Families", chosen.read_text()) if chosen.exists() else "both"

    @property
    def address(self) -> str:
        """Its IPv4 address, or the IPv6 one if it has only that."""
        return self.address6 if self.families == "ipv6" else self.address4

    @property
    def engine_socket(self) -> Path:
        """Where its Docker Engine listens."""
        return self.directory / "docker.sock"

    @property
    def stackd_socket(self) -> Path:
        """Where its stackd listens."""
        return self.directory / "stackd.sock"

    @property
    def netd_socket(self) -> Path:
        """Where its network process listens."""
        return self.directory / "netd.sock"

    @property
    def netd_mark(self) -> Path:
        """The file that its network process leaves if it is killed."""
        return self.directory / "netd.running"

    @property
    def release_file(self) -> Path:
        """Where the release of its Docker Engine is kept."""
        return self.directory / "release"

    def log(self, what: str) -> Path:
        """The log of "init", "engine" or "stackd"."""
        return self.directory / f"{what}.log"

    def pid_file(self, what: str) -> Path:
        """Where the process ID and start time of "init", "engine" or "stackd" are kept."""
        return self.directory / f"{what}.pid"


# ---- control groups and processes


def lab_label(state: Path) -> str:
    """What the labels of a lab's hosts begin with; `state` is its directory without symbolic links."""
    return "sy-" + hashlib.sha256(os.fsencode(state)).hexdigest()[:8]


def home_cgroup(host: Host) -> Path:
    """The control group of a host's own processes; its containers have a sibling of it.

    With separate hierarchies (cgroup v1) the one that counts CPU time is used.
    """
    separate = [CGROUPS / name for name in ("cpuacct", "pids", "systemd")]
    unified = (CGROUPS / "cgroup.controllers").exists()
    top = CGROUPS if unified else next(filter(Path.is_dir, separate))
    return top / host.label / "system"


def members(host: Host) -> list[int]:
    """Process IDs of everything that runs in a host, containers included."""
    pids: list[int] = []
    for group, _, _ in os.walk(home_cgroup(host).parent):  # containers' groups may go meanwhile
        with contextlib.suppress(OSError):
            pids += [int(pid) for pid in Path(group, "cgroup.procs").read_text().split()]
    return [pid for pid in pids if start_time(pid)]


def cpu_seconds_of_labs(directory: Path) -> float:
    """CPU seconds used so far by the hosts of the labs in a directory, and of the lab that it is."""
    directory = directory.resolve()
    labs = [directory, *(place for place in directory.glob("*") if place.is_dir())]
    places = [CGROUPS / "cpuacct", CGROUPS]
    groups: list[Path] = []
    for lab in labs:
        for place in places:
            groups += place.glob(f"{lab_label(lab)}-h*")
    return sum(map(_cpu_seconds, groups))


def cpu_seconds(host: Host) -> float:
    """CPU seconds a host has used so far: engine, stackd, containers, all that ever ran in it."""
    return _cpu_seconds(home_cgroup(host).parent)


def _cpu_seconds(group: Path) -> float:
    with contextlib.suppress(FileNotFoundError):
        return int((group / "cpuacct.usage").read_text()) / 1e9
    with contextlib.suppress(FileNotFoundError):
        usage = dict(line.split() for line in (group / "cpu.stat").read_text().splitlines())
        return int(usage["usage_usec"]) / 1e6
    return 0.0


def limited_memory(host: Host, size_bytes: int) -> Path:
    """Make a control group whose processes have so much memory and no swap; return its list."""
    separate = CGROUPS / "memory"
    group = (separate if separate.is_dir() else CGROUPS) / host.label / "limited"
    group.mkdir(parents=True, exist_ok=True)
    if separate.is_dir():
        limits = {"memory.limit_in_bytes": size_bytes, "memory.memsw.limit_in_bytes": size_bytes}
    else:
        for above in (CGROUPS, group.parent):
            (above / "cgroup.subtree_control").write_text("+memory")
        limits = {"memory.max": size_bytes, "memory.swap.max": 0}
    for name, limit in limits.items():
        if (group / name).exists():  # a kernel without swap has no limit for it
            (group / name).write_text(str(limit))
    return group / "cgroup.procs"


def count_host_memory(host: Host) -> None:
    """Count the memory that a running host takes from now on; cgroup v2 does so from the start."""
    separate = CGROUPS / "memory"
    if not separate.is_dir():
        return
    group = separate / host.label / "system"
    group.mkdir(parents=True, exist_ok=True)
    for pid in (home_cgroup(host) / "cgroup.procs").read_text().split():
        with contextlib.suppress(ProcessLookupError):
            (group / "cgroup.procs").write_text(pid)


def limit_host_memory(host: Host, size_bytes: int) -> None:
    """Limit what `count_host_memory` counts: the daemons, the containers and their page cache."""
    separate = CGROUPS / "memory"
    if separate.is_dir():
        (separate / host.label / "memory.limit_in_bytes").write_text(str(size_bytes))
    else:
        (CGROUPS / host.label / "memory.max").write_text(str(size_bytes))


def remove_cgroups(host: Host) -> None:
    """Remove a host's control groups from all hierarchies."""
    tops = [top for top in (CGROUPS / host.label, *CGROUPS.glob(f"*/{host.label}")) if top.is_dir()]
    deadline = time.monotonic() + 60
    for top in tops:
        while top.exists():
            for directory, _, _ in os.walk(top, topdown=False):
                with contextlib.suppress(
                    OSError
                ):  # busy until the kernel is done with its last process
                    Path(directory).rmdir()
            if time.monotonic() > deadline:
                raise LabError(f"{top}: the control group does not go away")
            time.sleep(0.01)


def start_time(pid: int) -> str | None:
    """When a process started, in clock ticks since boot; None if it is gone or only a zombie."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    threads = int(fields[17])  # the first may end before others, which hold the files open
    return None if fields[0] in "ZX" and threads <= 1 else fields[19]


def inner_pid(pid: int) -> int | None:
    """A process's ID inside its host; None for others, as those in containers."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return None
    found = re.search(r"^NSpid:\t\d+\t(\d+)$", status, re.MULTILINE)
    return int(found[1]) if found else None


def remember(host: Host, what: str, pid: int) -> None:
    """Record a process; the start time distinguishes it from a later one with the same ID."""
    host.pid_file(what).write_text(f"{pid} {start_time(pid)}\n")


def running(host: Host, what: str) -> int | None:
    """Process ID of a host's "init", "engine" or "stackd", if it runs."""
    try:
        pid, started = host.pid_file(what).read_text().split()
    except OSError, ValueError:
        return None
    return int(pid) if start_time(int(pid)) == started else None


def end(host: Host, what: Service, sig: int) -> None:
    """Send a signal to a host's program and wait until it has ended."""
    pid = running(host, what)
    if not pid:
        return
    kill(pid, sig)
    deadline = time.monotonic() + END_LIMIT_S
    while running(host, what):
        if time.monotonic() > deadline:
            said = f"{what} on {host.name} did not end within {END_LIMIT_S} s of signal {sig}"
            raise LabError(said)
        time.sleep(0.01)


def kill(pid: int, sig: int) -> None:
    """Send a signal to a process that may have ended just now."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, sig)


def remove_namespace(name: str) -> None:
    """Remove a network namespace of a lab with its processes, which nobody could find later."""
    if (NETNS / name).exists():
        end_processes_in(name)
        run("ip", "netns", "delete", name)


def end_processes_in(name: str) -> None:
    """Kill the other processes in a network namespace of a lab."""
    for pid in map(int, run("ip", "netns", "pids", name).stdout.split()):
        if pid != os.getpid():
            kill(pid, signal.SIGKILL)


def environment() -> dict[str, str]:
    """What programs in a host are given: this one's variables, less what points at another engine.

    Python may keep its bytecode: after a change each start would compile everything again.
    With the PYTHONPATH of our scripts, the programs of other releases would run this checkout's code.
    A host is no pipeline's runner, even if the lab runs in one.
    """
    others = ("DOCKER_", "PYTHONDONTWRITEBYTECODE", "PYTHONPATH", "SUDO_", "GITHUB_WORKSPACE")
    own = {k: v for k, v in os.environ.items() if not k.startswith(others)}
    path = own.get("PATH", os.defpath)
    first = f"{ROOT / '.venv/bin'}:{DOCKER_CLIENT.parent}"
    return {**own, "PATH": f"{first}:{path}:/usr/local/sbin:/usr/sbin:/sbin"}


def run(
    *command: str,
    check: bool = True,
    timeout_s: float | None = None,
    env: dict[str, str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run a command; what it complains about becomes the error."""
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            env=env or environment(),
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise LabError(f"{shlex.join(command)}: not done after {timeout_s} s") from error
    if check and done.returncode:
        said = (done.stderr or done.stdout).strip() or "no output"
        raise LabError(f"{shlex.join(command)}: exit code {done.returncode}: {said}")
    return done


def tail(log: Path, lines: int = 3) -> str:
    """The last lines of a log, with the place where the rest is."""
    text = log.read_text(errors="replace").strip().splitlines() if log.exists() else []
    return " | ".join(text[-lines:]) + f" (see {log})"


def in_parallel(do: Callable[[Host], None], hosts: Iterable[Host]) -> None:
    """Do the same for each host, a few at a time; the first failure is raised when all are through."""
    with ThreadPoolExecutor(max_workers=4) as pool:
        futures = [pool.submit(do, host) for host in hosts]
    for future in futures:
        future.result()


# ---- what this machine can do

# Each is tried in namespaces that end with it, so that nothing stays behind.
TRIALS = {
    "namespaces": "true",
    "bridges": "ip link add sy0 type bridge",
    "veth pairs": "ip link add sy0 type veth peer name sy1",
    "a fresh /sys": "mount -t tmpfs tmpfs /mnt; mkdir /mnt/s; mount -t sysfs sysfs /mnt/s",
    "overlay file systems": """
        mount -t tmpfs tmpfs /mnt
        mkdir /mnt/u /mnt/w
        mount -t overlay lab -o lowerdir=/etc,upperdir=/mnt/u,workdir=/mnt/w /etc
    """,
    "NAT in iptables": "iptables -t nat -A POSTROUTING -s 192.0.2.0/24 -j MASQUERADE",
}


def missing_requirement() -> str | None:
    """Return in one line why this machine cannot run a lab, None if it can."""
    if sys.platform != "linux":
        return "a lab needs Linux"
    if os.geteuid() != 0:
        return "a lab needs root: run it with sudo"
    search = environment()["PATH"]
    missing = [
        t
        for t in ("dockerd", "ip", "nsenter", "unshare", "iptables", "setsid")
        if not shutil.which(t, path=search)
    ]
    if missing:
        return f"a lab needs {', '.join(missing)}; scripts/bootstrap installs what is missing"
    if not os.access(CGROUPS, os.W_OK) or not [
        *CGROUPS.glob("cgroup.procs"),
        *CGROUPS.glob("*/cgroup.procs"),
    ]:
        return f"a lab needs control groups it may write to below {CGROUPS}"
    for what, script in TRIALS.items():
        tried = run(
            "unshare",
            "--net",
            "--mount",
            "--pid",
            "--fork",
            "--uts",
            "--ipc",
            "sh",
            "-ec",
            script,
            check=False,
        )
        if tried.returncode:
            return f"a lab needs {what}, which this kernel refuses here: {tried.stderr.strip() or 'no reason given'}"
    return None
