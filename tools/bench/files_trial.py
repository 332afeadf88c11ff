"""Backs up volumes of many small files in a lab of its own, for `scripts/bench/backups`.

The manager takes no tasks. One worker has the volumes, and the other one their backups. This module
matches the line in which stackd logs a pause.
"""

import random
import re
import resource
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from tools.bench.backup_trial import PAUSE_LINE, SOURCE, TARGET
from tools.lab import disk
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, lean, wait_for
from tools.lab.host import running
from tools.lab.lab import Lab
from tools.lab.programs import tool

ROUNDS = 5
CHANGED_FILES = 5

_FILES_PER_DIRECTORY = 100
_FILE_BYTES = 2000
_SPARE_DISK_BYTES = 8 * 10**9
_DISK_BYTES_PER_FILE = 100_000  # for the inodes; the disk is a sparse file
_SETTLED_S = 6.0  # the mirror reads younger files again
_AFTERMATH_S = 1.0  # nodes report and clean up after the command has ended
_IDLE_S = 5.0
_PATIENT_HEARTBEAT = "10s"
_APPEND = "while sleep 1; do date >> /data/rows; done"
_UPLOAD = "while sleep 1; do date > /data/0/upload-$$(date +%s); done"


class Costs(NamedTuple):
    """The CPU seconds of a backup of a few changed files."""

    nodes_s: float  # of the source and the target
    manager_s: float
    restic_s: float
    rsync_s: float


class FilesTrial:
    """The stacks of one lab; `set_up` is called first."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        """Take a lab that is down; restic and rsync write to `directory`."""
        self.lab = lab
        self._directory = directory
        self._cluster = Cluster(lab, directory)
        self._random = random.Random(1)
        self._counts: dict[str, int] = {}  # by stack
        self._first_memory_mib: dict[int, float] = {}
        self._began_s = time.monotonic()

    def set_up(self, count: int) -> None:
        """Bring up the cluster, with room for volumes of so many files."""
        self.lab.down()  # what a run that was killed has left
        for host in WORKERS:
            self.lab.give_disk(host, _SPARE_DISK_BYTES + _DISK_BYTES_PER_FILE * count, "ext4")
        self.lab.up(len(HOSTS), stackd=True)
        for host in WORKERS:
            disk.cache_once(self.lab.host(host))
        self._cluster.restore()
        self._cluster.docker("swarm", "update", "--dispatcher-heartbeat", _PATIENT_HEARTBEAT)
        self._cluster.stack("node", "update", "--availability", "pause", f"h{MANAGER}")
        self._say("the cluster is up")

    def costs(self, stack: str, count: int, *, is_flat: bool = False) -> Costs:
        """Grow the volume of a stack to so many files, and measure the first backups after that."""
        if stack not in self._counts:
            self._deploy(stack, media="")
            self._back_up(stack)
            for host in WORKERS:
                self._first_memory_mib.setdefault(host, self._memory_mib(host, "VmRSS"))
        data = self._data(stack)
        files = self.lab.path_in(SOURCE, data)

        def write(number: int, suffix: str = "") -> None:
            directory = files / str(0 if is_flat else number // _FILES_PER_DIRECTORY)
            directory.mkdir(exist_ok=True)
            path = directory / f"photo-{number:08}{suffix}.jpg"
            path.write_bytes(self._random.randbytes(_FILE_BYTES))

        for number in range(self._counts.get(stack, 0), count):
            write(number)
        self._counts[stack] = count
        time.sleep(_SETTLED_S)
        self._say(f"the first backup of {count} files: {self._cpu_of_backup(stack)}")
        peers = self._peers(stack, data)
        rounds = []
        for round_number in range(ROUNDS):
            first, *others = self._random.sample(range(count), CHANGED_FILES)
            write(first)
            for number in others:
                write(number, f"-{round_number}")
            used = self._cpu_of_backup(stack)
            nodes_s = used[SOURCE] + used[TARGET]
            rounds.append(Costs(nodes_s, used[MANAGER], *map(self._cpu_of_program, peers)))
            self._say(f"{used}; {rounds[-1]}")
        return Costs(*map(median, zip(*rounds, strict=True)))

    def memory_growth_mib(self) -> list[float]:
        """Return how far the stackd of the source and of the target have grown at their peaks."""
        first = self._first_memory_mib
        return [self._memory_mib(host, "VmHWM") - first[host] for host in (SOURCE, TARGET)]

    def pause_s(self, stack: str, *, has_uploads: bool = False) -> float:
        """Add a service that appends to a volume of its own, and return the stack's usual pause."""
        self._deploy(stack, media=_UPLOAD if has_uploads else "", db=_APPEND)
        self._back_up(stack)
        pauses_s = []
        for _ in range(ROUNDS):
            time.sleep(2 * _AFTERMATH_S)
            before = len(self._pauses_s())
            self._back_up(stack)
            pauses_s.append(sum(self._pauses_s()[before:]))
        self._say(f"the pauses of {stack}: {pauses_s}")
        return median(pauses_s)

    def _deploy(self, stack: str, **scripts: str) -> None:
        """Run services that each have a volume of their name, and a script unless they idle."""
        services: dict[str, Any] = {}
        for name, script in scripts.items():
            services[name] = lean(placement={"constraints": [f"node.hostname==h{SOURCE}"]})
            services[name]["volumes"] = [f"{name}:/data"]
            if script:
                services[name] |= {"entrypoint": ["sh", "-c", script], "stop_grace_period": "0s"}
        keys = {"backups": 1, "every": "744h", "verify": False}
        content = {"services": services, "volumes": {name: {"x-stack": keys} for name in scripts}}
        options = ("--stable", "0", "--resolve-image", "never")
        self._cluster.stack("deploy", "-c", self._cluster.compose_file(content), *options, stack)
        wanted = {f"{stack}_{name}" for name in scripts}
        wait_for("the first backups", lambda: wanted <= self._backed_up())

    def _backed_up(self) -> set[str]:
        listed = self._cluster.api("GET", "/stackyard/volumes")["Copies"]
        return {one["Name"] for one in listed if one["Kept"]}

    def _back_up(self, stack: str) -> None:
        self._cluster.stack("backup", "run", "--keep", "0", f"{stack}_media")

    def _cpu_of_backup(self, stack: str) -> dict[int, float]:
        """Return the CPU seconds of a backup on each host, without what the host takes idly."""
        idle_s, idle = self._cpu_of(lambda: time.sleep(_IDLE_S))
        took_s, used = self._cpu_of(lambda: self._back_up(stack))
        return {host: round(used[host] - idle[host] * took_s / idle_s, 3) for host in HOSTS}

    def _cpu_of(self, work: Callable[[], None]) -> tuple[float, dict[int, float]]:
        began_s = time.monotonic()
        before = {host: self.lab.cpu_seconds(host) for host in HOSTS}
        work()
        time.sleep(_AFTERMATH_S)
        used = {host: self.lab.cpu_seconds(host) - before[host] for host in HOSTS}
        return time.monotonic() - began_s, used

    def _peers(self, stack: str, data: Path) -> list[list[str]]:
        """Make the first backups of restic and rsync, and return their commands."""
        own = self._directory / stack
        is_new = not own.exists()
        own.mkdir(exist_ok=True)
        restic = [
            "env",
            "RESTIC_PASSWORD=for-the-benchmark",
            str(tool("restic") / "usr/bin/restic"),
        ]
        restic += ["--cache-dir", str(own / "cache"), "--repo", str(own / "restic")]
        if is_new:
            self.lab.enter(SOURCE, *restic, "init")
        rsync = ["rsync", "-aHAX", "--delete", f"{data}/", str(own / "rsync")]
        commands = [[*restic, "backup", str(data)], rsync]
        for command in commands:
            self.lab.enter(SOURCE, *command)
        return commands

    def _cpu_of_program(self, command: list[str]) -> float:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        self.lab.enter(SOURCE, *command)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return round(after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, 3)

    def _data(self, stack: str) -> Path:
        return Path(self.lab.engine(SOURCE, "GET", f"/volumes/{stack}_media")["Mountpoint"])

    def _memory_mib(self, host: int, field: str) -> float:
        status = Path(f"/proc/{running(self.lab.host(host), 'stackd')}/status").read_text()
        [size_kib] = re.findall(rf"{field}:\s*(\d+)", status)
        return int(size_kib) / 1024

    def _pauses_s(self) -> list[float]:
        log = self.lab.host(SOURCE).log("stackd").read_text()
        return [float(seconds) for seconds in PAUSE_LINE.findall(log)]

    def _say(self, text: str) -> None:
        print(f"{time.monotonic() - self._began_s:5.0f} s  {text}", flush=True)
