"""Seeded faults for services with volumes on three hosts: `scripts/soak volumes --minutes`.

A round is one fault, or a move or drain with a fault in it. It ends when the cluster is whole again
and all services take writes. Then the data is compared with what was acknowledged, and each container
that ended needs a reason: the power, engine or full disk of its own host, or its own move.

A power cut loses what was not synced. A run goes on after a violation, and then ends with exit code
1. A seed repeats the faults, but not where the cluster puts tasks.
"""

import contextlib
import random
import signal
import subprocess
import tarfile
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import IO

from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, wait_for
from tools.lab.disk import FileSystem
from tools.lab.host import ROOT, LabError, environment, run, running
from tools.lab.lab import Lab
from tools.soak.volume_clients import APP, DB, STACK, STORE, WORKER, Client, deploy
from tools.soak.volume_programs import Damaged, Journal, Objects
from tools.soak.volume_runs import Run, Runs, second_writers

WORKLOADS = (DB, STORE, APP, WORKER)
TOGETHER = (("data",), ("objects",), ("assets", "state"))
"""Volumes that must be on one host."""

HOST_FAULTS = ("kill", "stop", "freeze", "engine", "power", "cable", "disk", "clock")
"""The first three hit stackd."""

FAULTS = (*HOST_FAULTS, "move", "broken-move", "drain", "broken-drain", "save")
DURATIONS_S = (2, 12, 20, 45)
"""Of a fault: from less than a heartbeat to more than the managers wait for a node."""

DAY_S = 86400
CLOCK_OFFSETS_S = (120, -120, DAY_S, -DAY_S, 92 * DAY_S, 400 * DAY_S, -400 * DAY_S)
DISK_BYTES = 8 << 30
BALLAST_BYTES = 24 << 20
"""More than the buffers between a volume and the reader of its archive hold."""

CALM_S = 6.0
"""The cluster must be whole for so long, so that a late restart counts for the right fault."""

RECOVERY_LIMIT_S = 180.0
"""A task that failed on a full disk may have two restart delays of a minute before it."""

COMMAND_LIMIT_S = 400.0
SLOW_READER_S = 30.0
RETRY_PAUSES_S = (3, 10, 30)


@dataclass
class Reasons:
    """Why containers may end in one round."""

    of_hosts: dict[int, str] = field(default_factory=dict)
    of_services: dict[str, str] = field(default_factory=dict)

    def of(self, ended: Run) -> str | None:
        """The reason that a person would accept, if there is one."""
        return self.of_hosts.get(ended.host) or self.of_services.get(ended.service)


@contextlib.contextmanager
def hosts_with_disks_and_clocks(
    lab: Lab, file_systems: Sequence[FileSystem], managers: int
) -> Iterator[Cluster]:
    """Bring up a cluster of three hosts, which get the file systems in turn."""
    with lab, tempfile.TemporaryDirectory(prefix="sy-soak-") as directory:
        lab.down()  # what a run that was killed has left
        for host in HOSTS:
            lab.give_disk(host, DISK_BYTES, file_systems[(host - 1) % len(file_systems)])
            lab.give_clock(host)
        lab.up(len(HOSTS), stackd=True, images=("hello", "guestbook"))
        cluster = Cluster(lab, Path(directory))
        cluster.restore()
        for host in WORKERS[: managers - 1]:
            cluster.stack("node", "promote", f"h{host}")
            wait_for(f"h{host} to manage", partial(cluster.api, "GET", "/nodes", host=host))
        yield cluster


class FaultSoak:
    """The rounds and their checks.

    Attributes:
        violations: what must not have happened, one line each.
    """

    def __init__(
        self, cluster: Cluster, machine: ClientHost, seed: int, say: Callable[[str], None]
    ) -> None:
        """Take a cluster of `hosts_with_disks_and_clocks`, and a machine for the clients."""
        self.violations: list[str] = []
        self._cluster = cluster
        self._lab = cluster.lab
        self._seed = seed
        self._say = say
        self._rng = random.Random(seed)
        self._clients = [Client(cluster, machine, workload) for workload in WORKLOADS]
        self._runs = Runs(cluster.lab)
        self._managers = [MANAGER]
        self._round = "the start"
        self._reasons = Reasons()
        self._reported: set[object] = set()
        self._faults: Counter[str] = Counter()
        self._restarts: Counter[str] = Counter()
        self._move_s = 6.0

    def run(self, minutes: float, faults: Sequence[str], *, stops_early: bool) -> None:
        """Deploy the services, and have each fault in turn, in any order, until the time is over."""
        nodes = {host: self._cluster.node(host) for host in HOSTS}
        self._managers = [host for host in HOSTS if "ManagerStatus" in nodes[host]]
        deploy(self._cluster, WORKLOADS)
        with contextlib.ExitStack() as running_beside:
            running_beside.enter_context(self._runs.watched())
            for client in self._clients:
                client.prepare(0 if client.workload is WORKER else BALLAST_BYTES)
                running_beside.enter_context(client.writing(pause_s=0.2, retry_s=1))
            # Nobody syncs the images that engines load, or the settings of a new database.
            for host in self._lab.hosts():
                self._lab.enter(host.index, "sync", "--file-system", str(host.directory / "data"))
            order = random.Random(self._seed)
            ahead = list[str]()
            deadline = time.monotonic() + minutes * 60
            can_go_on = self._play("", lambda: None)
            while can_go_on and time.monotonic() < deadline:
                if stops_early and self.violations:
                    break
                ahead = ahead or order.sample(faults, len(faults))
                fault = ahead.pop()
                self._faults[fault] += 1
                number = self._faults.total()
                # A round draws the same whatever the rounds before it have drawn.
                self._rng = random.Random(f"{self._seed} {number}")
                can_go_on = self._play(f"round {number} ({fault})", partial(self._cause, fault))

    def summary(self) -> list[str]:
        """What was done and found."""

        def counted(counts: Counter[str]) -> str:
            each = ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))
            return f"{counts.total()} ({each})" if counts else "0"

        writes = Counter({c.workload.name: len(c.acknowledged) for c in self._clients})
        return [
            f"rounds: {counted(self._faults)}",
            f"acknowledged writes: {counted(writes)}",
            f"restarts: {counted(self._restarts)}",
            f"violations: {len(self.violations)}",
            *(f"  {line}" for line in self.violations),
        ]

    def _play(self, name: str, cause: Callable[[], None]) -> bool:
        """Play a round; false if the cluster is beyond another one."""
        self._round = name or self._round
        self._reasons = Reasons()
        self._say(f"-- {self._round}")
        began = time.monotonic()
        try:
            cause()
        except (AssertionError, LabError, OSError) as error:
            self._violate(str(error))
        has_recovered = self._recovers() or self._recovers_with_help()
        away = {c.workload.name: max(c.gaps(began, time.monotonic())) for c in self._clients}
        if long := [f"{name} {gap_s:.0f} s" for name, gap_s in away.items() if gap_s > 1.5]:
            self._say(f"longest time without a write: {', '.join(long)}")
        self._check_runs()
        for client in self._clients:
            self._check_data(client)
        return has_recovered

    def _violate(self, text: str) -> None:
        self.violations.append(f"{self._round}: {text}")
        self._say(f"VIOLATION: {text}")

    def _is_new(self, finding: object) -> bool:
        is_new = finding not in self._reported
        self._reported.add(finding)
        return is_new

    # ---- faults

    def _cause(self, fault: str) -> None:
        if fault in HOST_FAULTS:
            self._hurt(self._rng.choice(HOSTS), fault)
        elif fault == "save":
            self._save()
        else:
            command = self._move if fault.endswith("move") else self._drain
            command(is_broken=fault.startswith("broken"))
            if self._rng.randrange(3) == 0:
                self._say("stack volume prune")
                self._cluster.stack("volume", "prune", "--yes")

    def _hurt(self, host: int, fault: str) -> None:
        """Let a fault of a host begin, last and end."""
        lab = self._lab
        duration_s = self._rng.choice(DURATIONS_S)
        offset_s = self._rng.choice(CLOCK_OFFSETS_S)
        sig = self._rng.choice((signal.SIGTERM, signal.SIGKILL))
        on = partial(partial, which=host)
        text, begin, end = {
            "kill": ("stackd killed", on(lab.kill_stackd), on(lab.start_stackd)),
            "stop": ("stackd ended", on(lab.kill_stackd, sig=signal.SIGTERM), on(lab.start_stackd)),
            "freeze": ("stackd suspended", on(lab.freeze), on(lab.thaw)),
            "engine": (f"engine {sig.name}", on(lab.kill_engine, sig=sig), on(lab.start_engine)),
            "power": ("power off", on(lab.crash), on(lab.poweron)),
            "cable": ("cable out", on(lab.link, state="down"), on(lab.link, state="up")),
            "disk": ("disk full", on(lab.fill_disk), on(lab.free_disk)),
            "clock": (
                f"clock {offset_s:+} s",
                on(lab.set_clock, offset_s=offset_s),
                on(lab.set_clock, offset_s=0),
            ),
        }[fault]
        there = [r.service for r in self._runs.look() if r.host == host and not r.has_ended]
        there += ["leader"] if host == self._leader() else []
        self._say(f"h{host}: {text} for {duration_s} s ({', '.join(there) or 'nothing there'})")
        if fault in {"engine", "power", "disk"}:
            self._reasons.of_hosts[host] = f"{fault} of its host"
        try:
            begin()
            time.sleep(duration_s)
        finally:
            end()

    def _move(self, *, is_broken: bool) -> None:
        together = self._rng.choice(TOGETHER)
        volume = self._rng.choice(together)
        source = self._places()[together[0]]
        target = self._rng.choice([host for host in HOSTS if host != source])
        self._excuse(together, "its move")
        self._say(f"{volume} is on h{source}")
        words = ("volume", "move", f"{STACK}_{volume}", f"h{target}")
        is_moved = self._carry_out(words, (source, target) if is_broken else ())
        if is_moved:
            place = self._places()[volume]
            if place != target:
                self._violate(f"{volume} is on h{place} after its move to h{target}")
        self._reunite()

    def _drain(self, *, is_broken: bool) -> None:
        places = self._places()
        host = self._rng.choice(sorted(set(places.values())))
        there = [volume for volume, place in places.items() if place == host]
        self._excuse(there, "the drain of its host")
        self._say(f"h{host} has {', '.join(there)}")
        words = ("node", "drain", "--move-volumes", "--wait", f"h{host}")
        try:
            is_drained = self._carry_out(words, (host, *HOSTS) if is_broken else ())
            after = self._places()
            left = [volume for volume in there if after[volume] == host] if is_drained else []
            if left:
                self._violate(f"{', '.join(left)} stayed on the drained h{host}")
        finally:
            activate = ("node", "update", "--availability", "active", f"h{host}")
            wait_for(f"h{host} to be active", lambda: not self._stack(activate), pause_s=2)
        self._reunite()

    def _carry_out(self, words: Sequence[str], victims: Sequence[int]) -> bool:
        """Run a command, and return whether it succeeded.

        With `victims`, a fault hits one of these hosts, the leader or the command. Then the command is
        run again, up to three times, as a user would.
        """
        began = time.monotonic()
        if not victims:
            failure = self._stack(words)
            if words[1] == "move" and not failure:
                self._move_s = time.monotonic() - began
        else:
            host = self._rng.choice((*victims, self._leader() or MANAGER))
            fault = self._rng.choice((*HOST_FAULTS, "kill", "power", "SIGINT", "SIGKILL"))
            moment_s = self._rng.uniform(0.1, 0.9) * self._move_s

            def interrupt(command: subprocess.Popen[bytes]) -> None:
                time.sleep(moment_s)
                if fault in HOST_FAULTS:
                    self._hurt(host, fault)
                else:
                    self._say(f"{fault} for the command after {moment_s:.1f} s")
                    command.send_signal(signal.Signals[fault])

            failure = self._stack(words, interrupt)
            for pause_s in RETRY_PAUSES_S:
                if not failure:
                    break
                time.sleep(pause_s)
                self._start_daemons()
                wait_for("all nodes to be ready", self._are_nodes_ready, pause_s=1)
                failure = self._stack(words)
        if failure:
            self._violate(f"stack {' '.join(words)}: {failure}")
        return not failure

    def _stack(
        self,
        words: Sequence[str],
        meanwhile: Callable[[subprocess.Popen[bytes]], None] | None = None,
        output: int | None = None,
    ) -> str:
        """Run `stack` at any manager, and return why it failed; "" if it did not."""
        asked = self._lab.host(self._rng.choice(self._managers))
        self._say(f"stack {' '.join(words)} (at {asked.name})")
        program = (str(ROOT / ".venv/bin/stack"), "-H", f"unix://{asked.stackd_socket}")
        began = time.monotonic()
        with (
            tempfile.TemporaryFile() as said,
            subprocess.Popen(
                [*program, *words],
                stdin=subprocess.DEVNULL,
                stdout=output or said,
                stderr=said,
                env=environment(),
            ) as command,
        ):
            try:
                if meanwhile:
                    meanwhile(command)
                code = command.wait(COMMAND_LIMIT_S)
            except subprocess.TimeoutExpired:
                self._violate(f"stack {' '.join(words)} hangs for {COMMAND_LIMIT_S:.0f} s")
                code = -signal.SIGKILL
            finally:
                command.kill()
            said.seek(0)
            lines = said.read().decode(errors="replace").splitlines()
        for line in (*lines, f"exit code {code} after {time.monotonic() - began:.0f} s"):
            self._say(f"  | {line}")
        return f"exit code {code}: {' '.join(lines[-1:])}" if code else ""

    def _save(self) -> None:
        """Save a volume to a reader that stalls; its services must take writes meanwhile."""
        volume = self._rng.choice([volume for group in TOGETHER for volume in group])
        users = [client for client in self._clients if volume in client.workload.volumes]
        before = {client: {number for number, _ in client.acknowledged} for client in users}

        def read_slowly(archive: IO[bytes], command: subprocess.Popen[bytes]) -> None:
            assert command.stdout
            archive.write(command.stdout.read(1 << 16))
            time.sleep(SLOW_READER_S / 2)
            halfway = time.monotonic()
            time.sleep(SLOW_READER_S / 2)
            for client in users:
                if not client.has_written_since(halfway):
                    self._violate(f"{client.workload.name} waits for the reader of its archive")
            while data := command.stdout.read(1 << 20):
                archive.write(data)
            archive.flush()

        with tempfile.NamedTemporaryFile(dir=self._lab.state) as archive:
            words = ("volume", "save", f"{STACK}_{volume}")
            if failure := self._stack(words, partial(read_slowly, archive), subprocess.PIPE):
                self._violate(f"stack {' '.join(words)}: {failure}")
            elif volume == "data":
                with tarfile.open(archive.name) as files:
                    if not any(name.endswith("global/pg_control") for name in files.getnames()):
                        self._violate("the archive has no database")
            else:
                self._check_archive(archive.name, before)

    def _excuse(self, volumes: Sequence[str], reason: str) -> None:
        for workload in WORKLOADS:
            if set(workload.volumes) & set(volumes):
                self._reasons.of_services.setdefault(workload.service, reason)

    # ---- what the cluster says

    def _places(self) -> dict[str, int]:
        """The host with the data of each volume."""

        def listed() -> dict[str, int]:
            volumes = self._cluster.rows("volume", "ls")
            found = {v["Name"]: v["Node"] for v in volumes if v["State"].startswith("data")}
            names = [volume for group in TOGETHER for volume in group]
            return {name: int(found[f"{STACK}_{name}"][1:]) for name in names}

        deadline = time.monotonic() + RECOVERY_LIMIT_S
        while True:
            try:
                return listed()
            except (AssertionError, KeyError) as error:
                if time.monotonic() > deadline:
                    raise AssertionError(f"the place of a volume is unknown: {error}") from None
                time.sleep(2)

    def _leader(self) -> int | None:
        with contextlib.suppress(OSError, LabError):
            for node in self._cluster.api("GET", "/nodes"):
                if node.get("ManagerStatus", {}).get("Leader"):
                    return int(node["Description"]["Hostname"][1:])
        return None

    def _are_nodes_ready(self) -> bool:
        """Whether they are, according to each manager."""
        return all(
            node["Status"]["State"] == "ready"
            and node.get("ManagerStatus", {}).get("Reachability", "reachable") == "reachable"
            for host in self._managers
            for node in self._cluster.api("GET", "/nodes", host=host)
        )

    # ---- after a fault

    def _start_daemons(self) -> None:
        """Start those that have ended, as systemd would; only a full disk is a reason to end."""
        lab = self._lab
        starts = {"netd": lab.start_netd, "engine": lab.start_engine, "stackd": lab.start_stackd}
        for host in lab.hosts():
            for what, start in starts.items():
                if not running(host, what):
                    is_full = self._reasons.of_hosts.get(host.index, "").startswith("disk")
                    (self._say if is_full else self._violate)(f"{what} on {host.name} has ended")
                    start(host.index)

    def _recovers(self) -> bool:
        """Wait until nodes are ready, services take writes and no container comes or goes."""
        deadline = time.monotonic() + RECOVERY_LIMIT_S
        calm_since = time.monotonic()
        before = None
        while True:
            try:
                self._start_daemons()
                trouble = self._trouble()
            except (OSError, LabError) as error:
                trouble = str(error)
            now = time.monotonic()
            alive = [str(r) for r in self._runs.look() if not r.has_ended]
            if trouble or alive != before:
                calm_since = now
                before = alive
            elif now - calm_since > CALM_S:
                return True
            if now > deadline:
                trouble = trouble or "containers come and go"
                self._violate(f"no recovery in {RECOVERY_LIMIT_S:.0f} s: {trouble}")
                return False
            time.sleep(1.5)

    def _trouble(self) -> str:
        if not self._are_nodes_ready():
            return "a node is down or a manager unreachable"
        for client in self._clients:
            tasks = self._cluster.tasks(client.workload.service)
            has_task = [task.state for task in tasks if task.desired == "running"] == ["running"]
            if not has_task or not client.has_written_since(time.monotonic() - 5):
                what = "takes no writes" if has_task else "has no running task"
                return f"{client.workload.name} {what}; the last is {tasks[-1:]}"
        return ""

    def _recovers_with_help(self) -> bool:
        """Start all hosts anew, so that the soak test may go on."""
        for words in (("node", "ls"), ("volume", "ls"), ("ps", STACK), ("cluster", "doctor")):
            self._stack(words)
        self._say("all hosts are powered off and on")
        self._check_runs()
        self._reasons.of_hosts |= dict.fromkeys(HOSTS, "power of its host")
        for switch in (self._lab.poweroff, self._lab.poweron):
            for host in HOSTS:
                switch(host)
        return self._recovers()

    def _reunite(self) -> None:
        """Find volumes that were torn apart, and move them together as a user would have to."""
        places = self._places()
        for first, *others in TOGETHER:
            for volume in others:
                if places[volume] != places[first]:
                    apart = f"{first} is on h{places[first]}, {volume} on h{places[volume]}"
                    self._violate(f"the volumes of a service are apart: {apart}")
                    self._stack(("volume", "move", f"{STACK}_{volume}", f"h{places[first]}"))

    # ---- checks

    def _check_runs(self) -> None:
        runs = self._runs.look()
        for ended in runs:
            if ended.has_ended and self._is_new((ended.container, ended.began)):
                code = "" if ended.exit_code is None else f" with {ended.exit_code}"
                text = f"{ended} ended{code} at {ended.seen:%T}"
                reason = self._reasons.of(ended)
                self._restarts[f"for {reason}" if reason else "without a reason"] += 1
                if reason:
                    self._say(f"restart: {text}: {reason}")
                else:
                    self._violate(f"restart without a reason: {text}")
        for one, other in second_writers(runs, {w.service: w.volumes for w in WORKLOADS}):
            if self._is_new((one.container, other.container)):
                self._violate(f"two writers on a volume: {one} and {other} at {other.began:%T}")

    def _check_data(self, client: Client) -> None:
        name = client.workload.name
        acknowledged = {number for number, _ in client.acknowledged}
        if len(client.identities) > 1 and self._is_new(frozenset(client.identities)):
            self._violate(f"{name} has had other volumes than its own: {client.identities}")
        try:
            listed = wait_for(f"the data of {name}", lambda: [client.ask("list")], limit_s=30)[0]
        except AssertionError as error:
            self._violate(str(error))
            return
        is_damaged = listed.startswith("damaged")
        for damage in {*client.damage, *([listed] if is_damaged else [])}:
            if self._is_new((name, damage)):
                self._violate(f"{name} is {damage}")
        missing = set() if is_damaged else acknowledged - set(map(int, listed.split()))
        if lost := sorted(number for number in missing if self._is_new((name, number))):
            self._violate(f"{name} has lost {len(lost)} acknowledged writes: {lost[:9]}")

    def _check_archive(self, archive: str, acknowledged: dict[Client, set[int]]) -> None:
        with tempfile.TemporaryDirectory(dir=self._lab.state) as directory:
            run("tar", "-xf", archive, "-C", directory)
            for client, numbers in acknowledged.items():
                name = client.workload.name
                root = Path(directory)
                store = Objects(root) if client.workload is STORE else Journal(name, root)
                try:
                    store.recover()
                    if lost := sorted(numbers - store.numbers()):
                        self._violate(f"the archive lacks {len(lost)} writes of {name}: {lost[:9]}")
                except Damaged as error:
                    self._violate(f"the archive of {name} is damaged: {error}")
