"""A service with two volumes that get backups, for tests, `scripts/soak backups` and a benchmark.

The manager takes no tasks, so one worker has the data and the other the backups.
"""

import random
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from cluster.features.backups.node.stored_backup import StoredBackup
from cluster.model.volumes.volume import VolumeBackup
from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean, wait_for
from tools.support.stored_backups import stored_file

VOLUMES = ("kept_first", "kept_second")
FAULTS = ("stackd of source", "stackd of target", "stackd of leader")
DISK_FAULTS = ("crash of source", "crash of target", "full disk of source", "full disk of target")

# The second number is the first, or one behind. The file `big` is large from the start, so the first
# volume is backed up block-wise, and the second one as plain files.
_WRITER = (
    "trap exit TERM; i=$(cat /1/n || echo 0); while i=$((i+1)); do for d in 1 2; do"
    " printf %12d $i 1<>/$d/n; done; [ $((i%10)) != 1 ] ||"
    " dd if=/dev/urandom of=/1/big bs=64k count=1 seek=$((299-i/10*37%300)) conv=notrunc 2>/dev/null;"
    " usleep 50000; done"
)
_DAMAGED = """
import sys, pathlib, cluster.features.backups.node.stored_backup as stored
for one in map(pathlib.Path, sys.argv[1:]):
    print(*stored.StoredBackup(one).damaged_files())
"""


class BackupSoak:
    """The stack `kept` in a cluster."""

    def __init__(self, cluster: Cluster, program: str = _WRITER) -> None:
        self.cluster = cluster
        self.lab = cluster.lab
        self.program = program
        self.source = self.target = 0
        self._docker_dirs: dict[int, str] = {}

    def deploy(self, **keys: Any) -> None:
        """Deploy the service; `keys` are those of both volumes."""
        self.cluster.stack("node", "update", "--availability", "pause", f"h{MANAGER}")
        service = {
            **lean(),
            "command": ["sh", "-c", self.program.replace("$", "$$")],
            "volumes": ["first:/1", "second:/2"],
            "healthcheck": {"test": ["CMD", "true"], "interval": "1s", "retries": 1},
        }
        volumes = {name: {"x-stack": keys} for name in ("first", "second")}
        file = self.cluster.compose_file({"services": {"app": service}, "volumes": volumes})
        options = ("--stable", "0", "--resolve-image", "never")
        self.cluster.stack("deploy", "-c", file, *options, "kept")
        [task] = self.cluster.wait_running("kept_app", 1)
        self.source = task.host
        [self.target] = set(WORKERS) - {task.host}

    def listed(self) -> dict[str, Any]:
        """What the API says of the backups, by volume."""
        backups = self.cluster.api("GET", "/stackyard/volumes")["Copies"]
        return {one["Name"]: one for one in backups if one["Name"] in VOLUMES}

    def records(self) -> list[tuple[VolumeBackup, Path]]:
        """The whole backups on the target's disk, each with its directory."""
        found = (self.docker_dir(self.target) / "stackyard-copies").glob("kept_*/[!.]*/copy.json")
        return [(msgspec.json.decode(p.read_bytes(), type=VolumeBackup), p.parent) for p in found]

    def docker_dir(self, host: int) -> Path:
        if host not in self._docker_dirs:  # an engine starts programs for each such request
            self._docker_dirs[host] = self.lab.engine(host, "GET", "/info")["DockerRootDir"]
        return self.lab.path_in(host, self._docker_dirs[host])

    def wait_for_a_backup(self, limit_s: float = 180, after: int = 0) -> None:
        """Wait until both volumes have one of a later moment than now, and on one node only."""
        now = after or time.time_ns()

        def is_there() -> bool:
            kept = [[c for c in one["Kept"] if c["IsRenewed"]] for one in self.listed().values()]
            new = {backup.volume for backup, _ in self.records() if backup.taken_at > now}
            return [len(one) for one in kept] == [1, 1] and len(new) == len(VOLUMES)

        wait_for("a backup", is_there, limit_s=limit_s)

    def check(self) -> int:
        """Check that the target has both volumes whole and of one moment; return its number."""
        self.lab.freeze(self.target)
        try:
            kept = self.records()
            moments = (
                {c.volume: directory for c, directory in kept if c.same_since <= at <= c.taken_at}
                for at in sorted((backup.taken_at for backup, _ in kept), reverse=True)
            )
            whole = next((one for one in moments if len(one) == len(VOLUMES)), None)
            assert whole, f"no moment has both volumes: {kept}"
            directories = [whole[name] for name in VOLUMES]
            if self.program == _WRITER:
                assert [StoredBackup(one).is_blockwise for one in directories] == [True, False]
            inside = (
                "/" + str(one).split("/", 4)[4] for one in directories
            )  # after /proc/PID/root
            damaged = self.lab.enter(self.target, sys.executable, "-c", _DAMAGED, *inside).stdout
            assert not damaged.strip(), damaged
            first, second = (int(stored_file(one, "n").read_text()) for one in directories)
        finally:
            self.lab.thaw(self.target)
        assert first - second in (0, 1), (first, second)
        return first

    def suffer(self, fault: str, rng: random.Random) -> None:
        """Cause a fault at a random moment of a run, and check the backups after it."""
        before = self.check()
        what, _, who = fault.partition(" of ")
        host = {"source": self.source, "target": self.target, "leader": MANAGER}[who]
        top = self.docker_dir(self.target) / "stackyard-copies"
        if not what.startswith("full"):
            wait_for(
                "a backup run", lambda: list(top.glob("kept_*/.new-*")), limit_s=180, pause_s=0.01
            )
            time.sleep(rng.uniform(0, 1.0))
        with self._fault(what, host):
            if what.startswith("full"):
                wait_for(
                    "a backup run to fail", lambda: self.listed()[VOLUMES[0]]["Error"], limit_s=180
                )
            if fault not in ("crash of target", "stackd of target"):
                self.check()
        assert self.check() >= before or what == "crash"
        self.wait_for_a_backup(limit_s=300)
        self.check()

    @contextmanager
    def _fault(self, what: str, host: int) -> Iterator[None]:
        if what == "stackd":
            self.lab.kill_stackd(host)
            yield
            self.lab.start_stackd(host)
        elif what == "crash":
            self.lab.crash(host)
            yield
            self.lab.poweron(host)
            self.lab.link(host, "up")
        else:
            self.lab.fill_disk(host, 1_000_000)
            yield
            self.lab.free_disk(host)
