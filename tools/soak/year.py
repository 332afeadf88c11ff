"""A pipeline deploys for a year to three small servers, and no administrator helps.

The pipeline is a fourth host with a remote token. It builds a new image for each release, which runs
on all nodes and as a cron job, beside PostgreSQL and its client. Every few releases, the clocks of the
daemons and of the pipeline jump forward. The file says nothing about backups, so the default makes
them, and in the end the disks fill. The end-to-end tests run a file with a policy and fewer releases.

Disk, inodes and open files must stay level, and memory may grow only by what Raft's log holds until
a snapshot, which would come after about 450 releases. Inodes rise a little, because Docker 20.10
keeps two small files for each layer that it has pulled.
"""

import argparse
import contextlib
import functools
import json
import os
import shutil
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from cluster.model.units import SECOND_NS
from cluster.runtime.clock import SystemClock
from tools.lab.clock import clock_variables
from tools.lab.cluster import HOSTS, MANAGER, Cluster, Container, lean, wait_for
from tools.lab.ending import until_signal
from tools.lab.host import ROOT, running
from tools.lab.lab import Lab
from tools.soak.recovery import newest_backups
from tools.support.small_image import SMALL, import_small
from tools.workloads.default_backups import DISK_BYTES, MIB, SPARE_BYTES, DefaultBackups
from tools.workloads.real_databases import PGDATA, PSQL, TABLE, postgres
from tools.workloads.registry import USER, Registry

DAY_S = 24 * 3600
YEAR_S = 366 * DAY_S
JUMPS = 30
"""Each jump of the clocks costs a backup and a restore test."""

MIN_JUMPS = 6
"""A longer jump would pass over the renewal of the nodes' certificates."""

COMPARED_SAMPLES = 3
PIPELINE = 4
"""The host that builds and deploys; it is no node."""

RESERVE_BYTES = DISK_BYTES // 20
IMAGES_PER_DISK = 40
COPIES_PER_IMAGE = 2
"""A manager has an image in its registry and in its engine; containerd's store adds a third copy."""

FILES_PER_IMAGE = 50
KEPT_IMAGES = 12
"""The most releases that a node needs: those of the kept revisions, and the one being deployed."""

FIRST_BACKUP_S = 60
DATABASE_BYTES = 400 * MIB
"""Room for the database's mirror, its backups and their restore test."""

_VISIT = PSQL.replace("127.0.0.1", "db") + " -c 'insert into visits default values'"
_VISITOR = (
    f"until {_VISIT}; do sleep 1; done; : >/tmp/failures;"
    f" while sleep 0.5; do PGCONNECT_TIMEOUT=10 {_VISIT} 2>>/tmp/failures; done"
)
"""Writes a row twice a second, each time over a new connection."""


class Usage(NamedTuple):
    """What a node uses at one moment; memory and open files are those of its two daemons."""

    disk_mib: int
    inodes: int
    memory_mib: int
    open_files: int


class Year:
    """The releases of one year; a broken promise is an `AssertionError`."""

    def __init__(
        self,
        cluster: Cluster,
        image_bytes: int,
        say: Callable[[str], None] = print,
        *,
        is_plain: bool = False,
    ) -> None:
        """Take the hosts of `small_servers`; each release adds a layer of `image_bytes`.

        A file that `is_plain` has the default backups, and a client of its database.
        """
        self._is_plain = is_plain
        self._cluster = cluster
        self._lab = cluster.lab
        self._image_bytes = image_bytes
        self._say = say
        self._project = self._lab.host(PIPELINE).directory / "shop"
        self._token = ""
        self._visitors: list[Container] = []
        self._offset_s = 0.0
        self._backups = DefaultBackups(self._lab, "shop_data", self._jump, self._diagnose, say)

    def run(self, releases: int, jumps: int) -> list[dict[int, Usage]]:
        """Deploy the releases, and return the usage of the nodes after each jump of the clocks."""
        by_hand = self._set_up()
        step = max(1, releases // jumps)
        usages: list[dict[int, Usage]] = []
        for number in range(1, releases + 1):
            self._deploy(number)
            if number % step and number < releases:
                continue
            self._sql("insert into items default values")
            self._pass_time(YEAR_S * number / releases - self._offset_s)
            usages.append({host: self._usage(host) for host in HOSTS})
            shown = "  ".join("/".join(map(str, usage)) for usage in usages[-1].values())
            self._say(f"release {number}, day {self._offset_s / DAY_S:.0f}: {shown}")
        assert int(self._sql("select count(*) from items")) == len(usages)
        self._check_end(releases, by_hand)
        if self._is_plain:
            numbers = count(releases + 1)
            self._backups.fill_disks(lambda: self._deploy(next(numbers)))
            self._check_visits()
        return usages

    def _set_up(self) -> str:
        """Do the administrator's only work; return the name of an image that was pulled by hand."""
        cluster = self._cluster
        cluster.lab.init_cluster(MANAGER)
        joining = ("--token", cluster.token("manager"), f"{cluster.address(MANAGER)}:2377")
        for host in HOSTS[1:]:
            cluster.stack("cluster", "join", *joining, host=host)
        import_small(self._lab, PIPELINE)
        by_hand = self._pull_by_hand()
        (self._project / "files").mkdir(parents=True)
        (self._project / "Dockerfile").write_text(f"FROM {SMALL}\nCOPY files /files\n")
        file = self._project / "compose.yaml"
        file.write_text(json.dumps(_compose_file(is_plain=self._is_plain)))
        options = ("--stack", "shop", "--remote", "-c", str(file))
        self._token = cluster.stack("token", "create", "ci", *options).stdout.split()[0]
        self._deploy(0)
        self._sql(TABLE)
        room_bytes = IMAGES_PER_DISK * COPIES_PER_IMAGE * self._image_bytes
        if self._is_plain:
            self._sql("create table visits (id serial)")
            self._visitors = cluster.wait_running("shop_visitor", 1)
            self._backups.expect_first(FIRST_BACKUP_S)
            room_bytes += SPARE_BYTES + DATABASE_BYTES
        else:
            cluster.stack("backup", "run", "shop_data")
        for host in HOSTS:
            self._lab.fill_disk(host, RESERVE_BYTES + room_bytes)
        return by_hand

    def _pull_by_hand(self) -> str:
        registry = Registry(self._lab, PIPELINE, Path(self._cluster.docker_config))
        name = f"{registry.address}/tools/box:1"
        docker = ("docker", "--config", str(self._project.with_name("logins")))
        registry.start()
        try:
            login = ("login", "-u", USER, f"--password={registry.password}", registry.address)
            for words in (login, ("tag", SMALL, name), ("push", name)):
                self._lab.enter(PIPELINE, *docker, *words)
            for host in HOSTS:
                self._lab.enter(host, *docker, "pull", name)
        finally:
            registry.stop()
        return name

    def _deploy(self, number: int) -> None:
        files = self._project / "files"
        (files / "release").write_text(str(number))
        for index in range(FILES_PER_IMAGE):
            (files / str(index)).write_bytes(os.urandom(self._image_bytes // FILES_PER_IMAGE))
        file = str(self._project / "compose.yaml")
        self._in_pipeline("deploy", "--build", "--stable", "0", "-c", file, "shop")
        self._lab.engine(PIPELINE, "POST", "/images/prune")

    def _in_pipeline(self, *words: str) -> str:
        host = self._lab.host(PIPELINE)
        variables = {
            **clock_variables(host),
            "STACK_TOKEN": self._token,
            "STACK_BUILD_HOST": f"unix://{host.engine_socket}",
        }
        settings = (f"{name}={value}" for name, value in variables.items())
        command = ("env", "-u", "DOCKER_HOST", *settings, str(ROOT / ".venv/bin/stack"), *words)
        return self._lab.enter(PIPELINE, *command, timeout_s=600).stdout

    def _sql(self, statement: str) -> str:
        (database,) = self._cluster.wait_running("shop_db", 1)

        def ask(text: str) -> str:
            return self._cluster.enter(database, "sh", "-c", f"{PSQL} -c '{text}'").stdout

        wait_for("PostgreSQL to serve", lambda: ask("select 1"))
        return ask(statement)

    def _pass_time(self, seconds: float) -> None:
        """Let the clocks jump, and wait for the backup and the cleanups that are due then."""
        self._jump(seconds)
        since_s = SystemClock().now() / SECOND_NS + self._offset_s - seconds / 2
        wait_for("a backup", lambda: newest_backups(self._cluster).get("shop_data", 0) > since_s)
        wait_for("cleanups", lambda: max(map(self._releases_on, HOSTS)) <= KEPT_IMAGES, pause_s=1)

    def _jump(self, seconds: float) -> float:
        """Let the clocks jump, and return how far they are ahead."""
        self._offset_s += seconds
        for host in (*HOSTS, PIPELINE):
            self._lab.set_clock(host, self._offset_s)
        return self._offset_s

    def _diagnose(self) -> str:
        return self._cluster.stack("cluster", "doctor", code=None).stdout

    def _check_visits(self) -> None:
        """Check that the database has answered each request of the year."""
        (visitor,) = self._visitors  # it cannot be entered if it was replaced
        failures = self._cluster.enter(visitor, "cat", "/tmp/failures").stdout
        assert not failures, failures
        self._say(f"{int(self._sql('select count(*) from visits'))} requests, and none failed")

    def _releases_on(self, host: int) -> int:
        images = self._lab.engine(host, "GET", "/images/json")
        return sum("/shop-web@" in str(image["RepoDigests"]) for image in images)

    def _usage(self, index: int) -> Usage:
        host = self._lab.host(index)
        disk = os.statvfs(self._lab.path_in(index, host.directory / "data"))
        daemons = [Path(f"/proc/{running(host, name)}") for name in ("stackd", "netd")]
        pages = sum(int((daemon / "statm").read_text().split()[1]) for daemon in daemons)
        return Usage(
            disk_mib=(disk.f_blocks - disk.f_bfree) * disk.f_frsize // MIB,
            inodes=disk.f_files - disk.f_ffree,
            memory_mib=pages * os.sysconf("SC_PAGE_SIZE") // MIB,
            open_files=sum(len(list((daemon / "fd").iterdir())) for daemon in daemons),
        )

    def check_level(self, usages: Sequence[dict[int, Usage]]) -> None:
        """Compare the lowest averages of the nodes after a third of the year, and at its end.

        The leader and the backups change nodes, and a restore test may be under way at any moment.
        """
        early = usages[: len(usages) // 3][-COMPARED_SAMPLES:]
        late = usages[-COMPARED_SAMPLES:]
        allowed = Usage(
            disk_mib=3 * self._image_bytes // MIB + 64,  # and a further segment of Raft's log
            inodes=3 * FILES_PER_IMAGE + 500,  # and the files of a restore test, on one node
            memory_mib=24,  # so much of Raft's log can be in memory before a snapshot
            open_files=30,
        )
        grown = []
        for name, limit in allowed._asdict().items():
            before = min(_average(sample, name) for sample in early)
            after = min(_average(sample, name) for sample in late)
            text = f"{name}: {before:.0f}, then {after:.0f}"
            self._say(text)
            if after - before > limit:
                grown.append(text)
        assert not grown, grown

    def _check_end(self, releases: int, by_hand: str) -> None:
        cluster = self._cluster
        report = f"report of release {releases}"
        wait_for("the cron job", lambda: report in self._in_pipeline("logs", "shop_report"))
        self._in_pipeline("rollback", "--stable", "0", "shop")
        for web in cluster.wait_running("shop_web", len(HOSTS)):
            assert cluster.enter(web, "/bin/cat", "/files/release").stdout == str(releases - 1)
        for host in HOSTS:
            assert self._lab.engine(host, "GET", f"/images/{by_hand}/json")["Id"]


def _average(sample: dict[int, Usage], name: str) -> float:
    return statistics.fmean(getattr(usage, name) for usage in sample.values())


def _compose_file(*, is_plain: bool) -> dict[str, Any]:
    updates = {"parallelism": 0, "monitor": "100ms"}
    built = {"image": "shop-web", "build": ".", "network_mode": "none"}
    report = {
        "command": ["sh", "-c", "echo report of release $$(cat /files/release)"],
        "x-stack": {"schedule": "0 * * * *"},  # a run is made up for only within an hour
    }
    database = {**postgres(f"data:{PGDATA}"), "pull_policy": "never"}
    services = {
        "web": {**lean(mode="global", update_config=updates), **built},
        "report": {**built, **report},
        "db": database,
    }
    if not is_plain:
        return {"services": services, "volumes": {"data": {"x-stack": {"backups": 1}}}}
    del database["network_mode"]
    visitor = {"image": database["image"], "entrypoint": ["sh", "-c", _VISITOR], "init": True}
    services["visitor"] = {**visitor, "pull_policy": "never"}
    return {"services": services, "volumes": {"data": {}}}


@contextlib.contextmanager
def small_servers(name: str, subnet: str) -> Iterator[Cluster]:
    """Bring up three hosts with disks and clocks of their own, and the pipeline's host."""
    lab = Lab(name, subnet=subnet, engine="newest,20.10")
    with lab, tempfile.TemporaryDirectory(prefix="sy-year-") as directory:
        lab.down()  # what a run that was killed has left
        for host in HOSTS:
            lab.give_disk(host, DISK_BYTES)
        for host in (*HOSTS, PIPELINE):
            lab.give_clock(host)
        lab.up(len(HOSTS), stackd=True, images=("guestbook",))
        lab.up(PIPELINE, images=())
        try:
            yield Cluster(lab, Path(directory))
        finally:
            logs = ROOT / ".lab/results" / name
            logs.mkdir(parents=True, exist_ok=True)
            for host in HOSTS:
                shutil.copy(lab.host(host).directory / "stackd.log", logs / f"h{host}.log")


def main() -> int:
    """Run the soak test; the logs of the daemons are kept in `.lab/results/`."""
    parser = argparse.ArgumentParser(prog="scripts/soak year", description=__doc__)
    parser.add_argument(
        "--releases", type=int, default=300, help=f"from {2 * JUMPS} on, usage must stay level"
    )
    parser.add_argument("--megabytes", type=int, default=4, help="that each release adds")
    parser.add_argument(
        "--policy", action="store_true", help="the file has `backups: 1`, on nearly full disks"
    )
    options = parser.parse_args()
    if options.releases < MIN_JUMPS:
        parser.error(f"--releases: {options.releases} is below the minimum of {MIN_JUMPS}")
    print(f"Each node shows {'/'.join(Usage._fields)}.")
    with small_servers("year", "10.84.13.0/24") as cluster:
        say = functools.partial(print, flush=True)
        year = Year(cluster, options.megabytes * MIB, say, is_plain=not options.policy)
        usages = year.run(options.releases, min(JUMPS, max(MIN_JUMPS, options.releases // 2)))
        if options.releases >= 2 * JUMPS:
            year.check_level(usages)
    print(
        "No deployment failed, the rollback works, and the image that was pulled by hand is there."
    )
    return 0


if __name__ == "__main__":
    sys.exit(until_signal(main))
