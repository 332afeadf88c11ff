"""Backs up one database of `pgbench` in a lab of its own, for `scripts/bench/backups`.

The manager takes no tasks and runs the clients. One worker has the volume, and the other one its
backups. This module matches text of restic, and the line in which stackd logs a pause.
"""

import contextlib
import re
import shutil
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from stack.engine_api.backup_policy import rate_of
from tools.bench.pgbench import DATA, IMAGE, TRANSACTIONS_PER_S, Database, changed_bytes
from tools.lab import disk
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, wait_for
from tools.lab.engine import image_archive
from tools.lab.host import LabError, in_parallel, run
from tools.lab.lab import Lab
from tools.lab.programs import tool

SOURCE, TARGET = WORKERS
VOLUME = "shop_data"
LIMIT_S = 900.0
PAUSE_LINE = re.compile(r'event="(?:containers paused|no pause needed)".* seconds=([\d.]+)')

_UNLIMITED_MB_PER_S = 10_000
_SPARE_DISK_BYTES = 8 * 10**9
_DISK_IN_VOLUMES = 8  # the disk is a sparse file, so only what is written counts
_FILES_VANISHED = 3  # restic's exit code, as when PostgreSQL renames a file of its log
_PATIENT_HEARTBEAT = "10s"  # all hosts share one real disk, which a large copy keeps busy
_CUT_EARLY_S = 0.5
_LOOK_S = 0.1
_START = '[ -s "$$PGDATA/PG_VERSION" ] || cp -a /generated/. "$$PGDATA"'


@dataclass
class Figures:
    """What a trial has measured; the figures of a phase that did not run are None."""

    pause_s: float = 0.0  # as stackd logs it
    gap_s: float = 0.0  # as the client sees it
    run_s: float = 0.0
    restic_s: float = 0.0
    restic_gap_s: float = 0.0
    volume_bytes: int = 0
    changed_bytes: int = 0
    source_bytes: int = 0  # beside the volume itself
    target_bytes: int = 0
    lost_s: float | None = None
    oldest_s: float | None = None  # the greatest age that the newest backup has reached
    back_s: float = (
        0.0  # from the power cut, or from the command that restores, to the first answer
    )
    failover_after_s: int = 0
    startup_s: float = 0.0  # the database's own share of `back_s`

    @property
    def overhead_s(self) -> float:
        """What a failover takes beyond `failover_after` and the database's crash recovery."""
        return self.back_s - self.failover_after_s - self.startup_s

    @property
    def room_bytes(self) -> int:
        """The room that backups take on both nodes."""
        return self.source_bytes + self.target_bytes

    @property
    def allowed_bytes(self) -> int:
        """Twice the volume plus the changes."""
        return 2 * self.volume_bytes + self.changed_bytes


class Trial:
    """One size on one file system. Its phases are called in the order in which they stand."""

    def __init__(
        self, lab: Lab, file_system: disk.FileSystem, size_mb: int, directory: Path, data: Path
    ) -> None:
        """Take a lab that is down; the trials of one size share `directory` and `data`."""
        self.lab = lab
        self.file_system = file_system
        self.size_mb = size_mb
        self.name = f"{size_mb} MB on {file_system}"
        self.figures = Figures()
        self._generated = data / f"pgbench-{size_mb}"
        self._first_repository = directory / "restic"
        self._own = directory / file_system
        self._own.mkdir()
        self._cluster = Cluster(lab, self._own)
        self._database = Database(lab, SOURCE, MANAGER)
        self._free_bytes: dict[int, int] = {}
        self._log_position = 0
        self._began_s = time.monotonic()

    def set_up(self) -> None:
        """Bring up the cluster."""
        self.lab.down()  # what a run that was killed has left
        size_bytes = _SPARE_DISK_BYTES + _DISK_IN_VOLUMES * self.size_mb * 10**6
        for host in WORKERS:
            self.lab.give_disk(host, size_bytes, self.file_system)
        self.lab.up(len(HOSTS), stackd=True, images=())
        workers = [self.lab.host(host) for host in WORKERS]
        for worker in workers:
            disk.cache_once(worker)
        archive = image_archive("databases")
        in_parallel(lambda worker: self.lab.load_images(worker.index, archive), workers)
        self._cluster.restore()
        self._cluster.docker("swarm", "update", "--dispatcher-heartbeat", _PATIENT_HEARTBEAT)
        self._free_bytes = {host: self._free_bytes_of(host) for host in WORKERS}
        self._say("the cluster is up")

    def generate(self) -> None:
        """Make the database, unless another trial has."""
        if self._generated.exists():
            return
        unfinished = self._generated.with_suffix(".part")
        shutil.rmtree(unfinished, ignore_errors=True)
        self._database.generate(unfinished, self.size_mb)
        unfinished.rename(self._generated)
        self._say("the database is generated")

    def prepare_restic(self) -> None:
        """Make restic's first backup of the database, unless another trial has."""
        if self._first_repository.exists():
            return
        run(*self._restic(self._first_repository, self._generated, "init"))
        run(*self._restic(self._first_repository, self._generated, "backup", "."))
        self._say("restic has its first backup")

    def deploy(self, **keys: Any) -> None:
        """Start the database, and wait until its first backup has taken the files."""
        self._cluster.stack("backup", "rate", str(_UNLIMITED_MB_PER_S))
        for host in (MANAGER, TARGET):
            self._cluster.stack("node", "update", "--availability", "pause", f"h{host}")
        self._deploy(backups=0)
        self._say("the database runs")
        self._cluster.stack("node", "update", "--availability", "active", f"h{TARGET}")
        self._deploy(backups=1, **keys)
        wait_for("the first pause", self._pauses_s, limit_s=LIMIT_S)
        self._say(f"the first backup has paused it for {self._pauses_s()[0]:.2f} s, without load")

    @contextlib.contextmanager
    def first_load(self, seconds: int) -> Iterator[None]:
        """Run the load for so long; the context ends when it and the first backup have ended."""
        with self._database.loaded(seconds) as pgbench:
            yield
            wait_for("the first backup", self._newest_backup_at, limit_s=LIMIT_S)
            self._say("the first backup is complete")
            pgbench.wait()
        self._cluster.stack("backup", "rate", str(rate_of({}) // 10**6))

    def race_restic(self) -> None:
        """Time a backup run and then restic, both while the load goes on."""
        self._log_position = self._database.log_position()
        self.figures.run_s = self._back_up()
        repository = self._own / "restic"
        shutil.copytree(self._first_repository, repository)
        [first] = (repository / "snapshots").iterdir()
        backup = ("backup", "--parent", first.name, "--ignore-inode", ".")
        command = self._restic(repository, self._data(), *backup)
        with self._database.loaded(), self._database.probed() as probe:
            began_s = time.monotonic()
            done = self.lab.enter(SOURCE, *command, check=False)
            self.figures.restic_s = time.monotonic() - began_s
            probe.wait_for_a_write()
        if done.returncode not in {0, _FILES_VANISHED}:
            raise LabError(f"restic: {done.stderr.strip()}")
        self.figures.restic_gap_s = probe.longest_gap_s()
        shutil.rmtree(repository)
        added = [line for line in done.stdout.splitlines() if line.startswith("Added")]
        self._say(f"restic took {self.figures.restic_s:.1f} s. {' '.join(added)}")

    def live_a_day(self, load_s: int) -> None:
        """Add two backups, each after the transactions of `load_s`, and measure the disks."""
        for options in ((), ("--keep", "0")):
            self._database.transact(load_s * TRANSACTIONS_PER_S)
            self._back_up(*options)
        listed = self._listed()
        older = listed.get("Older", ())
        extra = [one for one in older if one["KeptAs"] == ["recent"]]
        for backup in extra:  # they take only room that is left
            self._cluster.stack("backup", "rm", "--yes", listed["Name"], "--id", backup["ID"])
        kept = len(listed["Kept"]) + len(older) - len(extra)
        assert kept == 3, f"{kept} backups are kept: {listed}"
        figures = self.figures
        data = self.lab.path_in(SOURCE, self._data())
        logged_bytes = self._database.log_position() - self._log_position
        figures.changed_bytes = logged_bytes + changed_bytes(data, self._log_position)
        figures.volume_bytes = sum(file.stat().st_size for file in data.rglob("*"))
        used = {host: self._free_bytes[host] - self._free_bytes_of(host) for host in WORKERS}
        figures.source_bytes = used[SOURCE] - figures.volume_bytes
        figures.target_bytes = used[TARGET]
        self._say(
            f"a volume of {figures.volume_bytes // 10**6} MB with"
            f" {figures.changed_bytes // 10**6} MB of changes takes {figures.source_bytes // 10**6}"
            f" MB more on its node, and {figures.target_bytes // 10**6} MB on the other one"
        )

    def cut_power(self, failover_after_s: int) -> None:
        """Cut the power just before a backup is complete, and check the restored database.

        If `failover_after_s` is 0, a command restores it.
        """
        self.figures.failover_after_s = failover_after_s
        self._cluster.docker("swarm", "update", "--dispatcher-heartbeat", "1s")
        keys = {"failover_after": f"{failover_after_s}s"} if failover_after_s else {}
        self._deploy(backups=1, every="10s", **keys)
        with self._database.loaded(), self._database.probed() as probe:
            backup_at = self._wait_for_the_worst_moment()
            self._note_pauses(probe.longest_gap_s())
            self.lab.link(SOURCE, "down")
            began_s = time.monotonic()
        self.lab.crash(SOURCE)
        if not failover_after_s:
            wait_for("the node to be down", self._is_source_down)
            began_s = time.monotonic()
            self._cluster.stack("backup", "restore", "--yes", VOLUME)
        restored = Database(self.lab, TARGET, MANAGER)
        restored.wait_until_ready(LIMIT_S)
        self.figures.back_s = time.monotonic() - began_s
        self.figures.startup_s = restored.startup_s()
        self._say(f"the database is back after {self.figures.back_s:.1f} s")
        last = restored.check()
        lost = [at for number, at in probe.acknowledged.items() if number > last]
        assert last in probe.acknowledged, f"row {last} is from before this load"
        assert min(lost) > backup_at, "a write from before the backup is missing"
        self.figures.lost_s = max(lost) - min(lost)
        self._say(f"it is sound, and lacks the last {self.figures.lost_s:.1f} s of writes")

    def _is_source_down(self) -> bool:
        return any(node["Status"]["State"] == "down" for node in self._cluster.api("GET", "/nodes"))

    def _deploy(self, **keys: Any) -> None:
        service = {
            "image": IMAGE,
            "entrypoint": ["sh", "-ec", f"{_START}; exec database-entrypoint postgres"],
            "network_mode": "host",
            "volumes": [f"data:{DATA}", f"{self._generated}:/generated:ro"],
            "healthcheck": {"test": "pg_isready -U postgres", "interval": "5s", "retries": 999},
            "stop_grace_period": "5m",
        }
        volume = {"x-stack": keys}
        content = {"services": {"db": service}, "volumes": {"data": volume}}
        options = ("--stable", "0", "--resolve-image", "never")
        self._cluster.stack("deploy", "-c", self._cluster.compose_file(content), *options, "shop")
        self._database.wait_until_ready(LIMIT_S)

    def _back_up(self, *options: str) -> float:
        """Return the seconds that `stack backup run` takes while the load goes on."""
        with self._database.loaded(), self._database.probed() as probe:
            began_s = time.monotonic()
            self._cluster.stack("backup", "run", *options, VOLUME)
            took_s = time.monotonic() - began_s
            probe.wait_for_a_write()
        self._note_pauses(probe.longest_gap_s())
        self._say(
            f"a backup run took {took_s:.1f} s, with a pause of {self._pauses_s()[-1]:.2f} s;"
            f" the client waited up to {probe.longest_gap_s():.2f} s"
        )
        return took_s

    def _wait_for_the_worst_moment(self) -> float:
        """Wait until the newest backup is nearly as old as the last one got; return its time.

        Only backups that were taken under the present load count. Each one that arrives sooner
        than expected widens the margin, as backups may keep getting quicker for minutes.
        """
        loaded_at = _now_s()
        newest_at = 0.0
        ages_s: list[float] = []
        while not ages_s or _now_s() - newest_at < ages_s[-1] - _CUT_EARLY_S * len(ages_s) ** 2:
            assert _now_s() - loaded_at < LIMIT_S, f"backups do not arrive: {self._listed()}"
            time.sleep(_LOOK_S)
            found_at = self._newest_backup_at()
            if found_at > newest_at > loaded_at:
                ages_s.append(_now_s() - newest_at)
            newest_at = max(newest_at, found_at)
        self.figures.oldest_s = max(*ages_s, _now_s() - newest_at)
        self._say(
            f"with `every: 10s` the newest backup got up to {self.figures.oldest_s:.1f} s old"
        )
        return newest_at

    def _note_pauses(self, gap_s: float) -> None:
        self.figures.gap_s = max(self.figures.gap_s, gap_s)
        self.figures.pause_s = max(self._pauses_s())

    def _pauses_s(self) -> list[float]:
        log = self.lab.host(SOURCE).log("stackd").read_text()
        return [float(seconds) for seconds in PAUSE_LINE.findall(log)]

    def _listed(self) -> dict[str, Any]:
        listed: dict[str, Any]
        [listed] = self._cluster.api("GET", "/stackyard/volumes")["Copies"]
        return listed

    def _newest_backup_at(self) -> float:
        """Return the Unix time of the newest backup, or 0."""
        times = (datetime.fromisoformat(one["TakenAt"]) for one in self._listed()["Kept"])
        return max((one.timestamp() for one in times), default=0.0)

    def _data(self) -> Path:
        """Return where the source's own programs find the database's files."""
        return Path(self.lab.engine(SOURCE, "GET", f"/volumes/{VOLUME}")["Mountpoint"])

    def _free_bytes_of(self, host: int) -> int:
        self.lab.enter(host, "sync", "--file-system", str(self.lab.host(host).directory / "data"))
        return self.lab.free_bytes(host)

    def _restic(self, repository: Path, directory: Path, *arguments: str) -> list[str]:
        program = str(tool("restic") / "usr/bin/restic")
        place = ("env", "--chdir", str(directory), "RESTIC_PASSWORD=for-the-benchmark")
        return [*place, program, "--no-cache", "--repo", str(repository), *arguments]

    def _say(self, text: str) -> None:
        seconds = time.monotonic() - self._began_s
        print(f"{seconds:5.0f} s  {self.name}: {text}", flush=True)


def _now_s() -> float:
    return time.time()  # noqa: TID251 - as the times of the API
