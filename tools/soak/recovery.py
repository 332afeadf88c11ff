"""Destroys the host of services that are written to, and recovers them: `scripts/soak recovery`.

The services are PostgreSQL, many small files, and one large file. They run on one worker and have
their backups on the other. In each round their host loses its power at a random moment, never gets
its data back, and joins as a new node. The short form is an end-to-end test.
"""

import argparse
import contextlib
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import msgspec

from cluster.model.volumes.volume import VolumeBackup
from cluster.runtime.clock import SystemClock
from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, wait_for
from tools.lab.disk import FILE_SYSTEMS
from tools.lab.ending import until_signal
from tools.lab.host import ROOT, LabError, running
from tools.lab.lab import Lab
from tools.soak.volume_clients import DB, STACK, Client, Workload

LIMIT_S = 1800.0
SLACK_S = 10.0
"""The leader looks for due backups each second, and waits five after a run."""


def workloads(files: int, large_bytes: int) -> list[Workload]:
    """The database, and the others unless their size is 0."""
    chosen = [DB]
    if files:
        chosen.append(Workload("files", 7004, ("files",), ("files", "/files", str(files))))
    if large_bytes:
        chosen.append(Workload("large", 7005, ("large",), ("blocks", "/large", str(large_bytes))))
    return chosen


class RecoverySoak:
    """The rounds; a broken promise is an `AssertionError`.

    Attributes:
        losses_s: for each service and round, the time from its last recovered write to the end.
    """

    def __init__(
        self,
        cluster: Cluster,
        clients: Sequence[Client],
        seed: int,
        say: Callable[[str], None] = print,
    ) -> None:
        """Take a cluster of three hosts without services, with the images of the guest book."""
        self._cluster = cluster
        self._lab = cluster.lab
        self._clients = {f"{STACK}_{one.workload.volumes[0]}": one for one in clients}
        self._rng = random.Random(seed)
        self._say = say
        self._lost: dict[str, set[int]] = {volume: set() for volume in self._clients}
        self._seen: dict[str, float] = {}  # the time of each volume's newest backup
        self._took_s = dict.fromkeys(self._clients, 0.0)  # the longest that one was on its way
        self.losses_s: dict[str, list[float]] = {volume: [] for volume in self._clients}

    def run(self, rounds: int, every_s: int, failover_after_s: int = 0) -> None:
        """Deploy the services and play; with `failover_after_s` nobody types a command."""
        host, other = WORKERS
        self._deploy(other, {"every": f"{every_s}s", "failover_after": f"{failover_after_s}s"})
        with contextlib.ExitStack() as writing:
            for client in self._clients.values():
                wait_for("it to start", partial(client.ask, "identity"), limit_s=LIMIT_S, pause_s=1)
                client.prepare(0)
                writing.enter_context(client.writing(pause_s=0.05, retry_s=1))
            self._cluster.stack("node", "update", "--availability", "active", f"h{other}")
            for number in range(1, rounds + 1):
                since = _now_s()
                wait_for("backups", partial(self._has_backups, since), limit_s=LIMIT_S, pause_s=0.5)
                wait_s = self._rng.uniform(0, 2 * every_s)
                moment = time.monotonic() + wait_s
                self._say(f"round {number}: h{host} is destroyed in {wait_s:.1f} s")
                while time.monotonic() < moment:
                    self._has_backups(since)
                    time.sleep(min(0.5, max(0, moment - time.monotonic())))
                self._lose(host, every_s, is_typed=not failover_after_s)
                if number < rounds:
                    self._replace(host)
                host, other = other, host

    def _deploy(self, spare: int, policy: dict[str, str]) -> None:
        for host in (MANAGER, spare):
            self._cluster.stack("node", "update", "--availability", "pause", f"h{host}")
        loads = [client.workload for client in self._clients.values()]
        services = {one.name: dict(one.compose()) for one in loads}
        volumes = {one.volumes[0]: {"x-stack": {"backups": 1, **policy}} for one in loads}
        file = self._cluster.compose_file({"services": services, "volumes": volumes})
        self._cluster.stack("deploy", "-c", file, "--detach", "--resolve-image", "never", STACK)

    def _has_backups(self, since: float) -> bool:
        """Whether all volumes have a backup of a later time; notes how long backups take."""
        for volume, at in newest_backups(self._cluster).items():
            if volume in self._clients and at > max(since, self._seen.get(volume, 0)):
                self._seen[volume] = at
                self._took_s[volume] = max(self._took_s[volume], _now_s() - at)
        return all(self._seen.get(volume, 0) > since for volume in self._clients)

    def _lose(self, host: int, every_s: int, *, is_typed: bool) -> None:
        lost_at = time.monotonic()
        wall_s = _now_s() - time.monotonic()
        self._lab.poweroff(host)
        off_at = time.monotonic()
        self._cluster.wait_for_node(host, "down")
        taken = newest_backups(self._cluster)
        for volume, client in self._clients.items():
            if is_typed:
                wait_for("the offer", partial(self._is_offered, client, volume))
                self._cluster.stack("backup", "restore", "--yes", volume)
        for volume, client in self._clients.items():
            wait_for("writes", partial(client.has_written_since, off_at + 1), limit_s=LIMIT_S)
            back_s = next(at for _, at in client.acknowledged if at > off_at + 1) - lost_at
            acknowledged = [one for one in client.acknowledged if one[0] not in self._lost[volume]]
            # it asks the hosts in turn, and one is off
            listed = wait_for("the list", partial(client.ask, "list", LIMIT_S), limit_s=LIMIT_S)
            assert not listed.startswith("damaged"), f"{volume}: {listed}"
            assert len(client.identities) == 1, f"{volume} has begun empty"
            assert not client.damage, f"{volume}: {client.damage}"
            stored = set(map(int, listed.split()))
            lost = [(number, at) for number, at in acknowledged if number not in stored]
            first_at = min((at for _, at in lost), default=lost_at)
            assert first_at > taken[volume] - wall_s, f"{volume} lacks {lost[0][0]}, from before"
            holes = [n for n, at in acknowledged if (first_at <= at <= off_at + 1) == (n in stored)]
            assert not lost or not holes, f"{volume} is not of one moment: {holes[:9]}"
            loss_s = max(0, lost_at - first_at)
            took_s = self._took_s[volume]
            promised_s = max(every_s, took_s) + took_s + SLACK_S
            self._say(
                f"  {volume}: {len(acknowledged) - len(lost)} writes are there, the last"
                f" {len(lost)} ({loss_s:.1f} s) are lost; a backup took up to {took_s:.1f} s; writes"
                f" again after {back_s:.0f} s"
            )
            assert loss_s <= promised_s, f"{volume}: more than {promised_s:.0f} s are lost"
            self._lost[volume].update(number for number, _ in lost)
            self.losses_s[volume].append(loss_s)

    def _is_offered(self, client: Client, volume: str) -> bool:
        errors = (task.error for task in self._cluster.tasks(client.workload.service))
        return any("the newest backup is" in one and f"restore {volume}" in one for one in errors)

    def _replace(self, host: int) -> None:
        """Let a host without data, state and containers join in place of one that is off."""
        lab = self._lab
        directory = self._lab.host(host).directory
        self._cluster.api("DELETE", f"/nodes/{self._cluster.node(host)['ID']}?force=1")
        lab.boot(host)
        remove = 'rm -rf "$0"/data/stackyard-copies; find "$0"/stackd/ -mindepth 1 -delete'
        remove += '; find "$0"/data/volumes -mindepth 3 -delete'  # too slow for a call of the API
        lab.enter(host, "sh", "-c", remove, str(directory))
        lab.start_netd(host)
        lab.start_engine(host)
        for container in lab.engine(host, "GET", "/containers/json?all=1"):
            lab.engine(host, "DELETE", f"/containers/{container['Id']}?force=1&v=1")
        for volume in lab.engine(host, "GET", "/volumes")["Volumes"] or ():
            lab.engine(host, "DELETE", f"/volumes/{volume['Name']}")
        lab.start_stackd(host)
        self._cluster.join(host)
        self._cluster.wait_for_node(host, "ready")


def newest_backups(cluster: Cluster) -> dict[str, float]:
    """The Unix time of each volume's newest backup on the disks of the hosts that are on."""
    found: dict[str, float] = {}
    for host in filter(lambda one: running(one, "init"), cluster.lab.hosts()):
        top = cluster.lab.path_in(host.index, host.directory / "data/stackyard-copies")
        with contextlib.suppress(FileNotFoundError):  # replaced meanwhile
            for path in top.glob("*/[!.]*/copy.json"):
                backup = msgspec.json.decode(path.read_bytes(), type=VolumeBackup)
                found[backup.volume] = max(backup.taken_at / 1e9, found.get(backup.volume, 0))
    return found


def _now_s() -> float:
    return SystemClock().now() / 1e9


def command_line() -> argparse.ArgumentParser:
    """The options of `scripts/soak recovery`."""
    parser = argparse.ArgumentParser(
        prog="scripts/soak recovery",
        description="Destroy the host of PostgreSQL, many small files and one large file at random"
        " moments, recover them from their backups, and look for every write that was acknowledged"
        " before. Needs root, and five times the large file on the disk.",
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--every", type=int, default=60, help="seconds between backups")
    parser.add_argument("--files", type=int, default=100_000, help="0 for none")
    parser.add_argument("--large-mb", type=int, default=2000, help="0 for none")
    parser.add_argument(
        "--failover-after", "--recover-after", type=int, default=0, help="seconds; 0 for by hand"
    )
    parser.add_argument("--file-system", choices=FILE_SYSTEMS, help="default: the machine's")
    parser.add_argument("--heartbeat", default="1s", help="longer on a busy machine")
    parser.add_argument("--name", default="recovery", help="of the lab")
    parser.add_argument("--subnet", default="10.88.0.0/24", help="of the lab")
    return parser


@contextlib.contextmanager
def _hosts(options: argparse.Namespace) -> Iterator[Cluster]:
    lab = Lab(options.name, subnet=options.subnet)
    logs = ROOT / f".lab/results/{options.name}-{options.seed}"
    with lab, tempfile.TemporaryDirectory(prefix="sy-soak-") as directory:
        lab.down()  # what a run that was killed has left
        for host in WORKERS if options.file_system else ():
            lab.give_disk(host, (8 << 30) + 4 * options.large_mb * 10**6, options.file_system)
        lab.up(len(HOSTS), stackd=True, images=("hello", "guestbook"))
        for host in HOSTS:  # nobody syncs the images that engines load
            lab.enter(host, "sync", "--file-system", str(lab.host(host).directory / "data"))
        cluster = Cluster(lab, Path(directory))
        cluster.restore()
        cluster.docker("swarm", "update", "--dispatcher-heartbeat", options.heartbeat)
        try:
            yield cluster
        finally:
            logs.mkdir(parents=True, exist_ok=True)
            for log in lab.state.glob("h*/*.log"):
                shutil.copy(log, logs / f"{log.parent.name}-{log.name}")


def main() -> int:
    """Run the soak test; the logs of the hosts are kept in `.lab/results/`."""
    options = command_line().parse_args()
    began = time.monotonic()
    loads = workloads(options.files, options.large_mb * 10**6)
    try:
        with _hosts(options) as cluster, ClientHost(cluster.lab).plugged_in() as machine:
            clients = [Client(cluster, machine, one) for one in loads]
            soak = RecoverySoak(cluster, clients, options.seed, partial(print, flush=True))
            soak.run(options.rounds, options.every, options.failover_after)
    except (AssertionError, LabError) as error:
        print(f"soak recovery: seed {options.seed}: {error}", file=sys.stderr)
        return 1
    losses = ", ".join(f"{name} {max(one):.1f} s" for name, one in soak.losses_s.items())
    print(f"{options.rounds} rounds in {time.monotonic() - began:.0f} s; most lost: {losses}")
    return 0


if __name__ == "__main__":
    sys.exit(until_signal(main))
