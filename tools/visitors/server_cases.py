"""Leads the site through one of `tools.visitors.server_events`, with the servers to itself."""

import dataclasses
import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import NamedTuple

from tools.lab.cluster import HOSTS, Container
from tools.lab.host import LabError
from tools.visitors import casting, server_rules
from tools.visitors.project import WEB_PORT, Release
from tools.visitors.records import FaultRecord, Finding
from tools.visitors.reports import Reports
from tools.visitors.server_events import Scene, ServerEvent
from tools.visitors.servers import Servers
from tools.visitors.sides import ClusterSide, ComposeSide
from tools.visitors.site import Site
from tools.visitors.times import Times

PATIENT_DRIVER_S = 30
"""No cluster can hide a stall from a database driver that gives up sooner than the stall ends."""
ALERT_LIMIT_S = 200
LOCK_PATIENCE_S = 75
"""The lock is tried for longer than its limit, so that a near miss has a figure."""
AFTERMATH_S = 25
"""The site must serve steadily after this time, in which a repair may still cost requests."""
_TIMES = Times(steady_s=5)
_COMPOSE_PORT = 8442
_FIRST_QUESTION_S = 8
"""The cluster has noticed a silent node by then."""
_QUESTION_PAUSE_S = 3
_POLL_S = 1


class ServerCase(NamedTuple):
    event: ServerEvent
    form: str


class ServerComparison:
    """The sites of a case. `errors` says why it was broken off, if it was."""

    def __init__(self, case: ServerCase, servers: Servers, reports: Reports) -> None:
        self.case = case
        self.name = f"{case.event.name}-{case.form}"
        self.errors: list[str] = []
        self.fault = FaultRecord()
        self._event = case.event
        self._servers = servers
        self._reports = reports
        self._questions: Future[None] | None = None
        self._together = threading.Barrier(2 if case.event.has_compose else 1)
        self._release = Release(failover_after=case.event.failover_after)
        self._side = ClusterSide(servers, self.name, has_balancer=True)
        shared = (case.form, _TIMES, self._together)
        self.cluster = Site(self._side, *shared)
        self.compose: Site | None = None
        if case.event.has_compose:
            self._release = self._release._replace(database_limit_s=PATIENT_DRIVER_S)
            self.compose = Site(ComposeSide(servers, self.name, _COMPOSE_PORT), *shared)

    def run(self) -> None:
        """Fill the records, repair the servers, and remove the sites."""
        with ThreadPoolExecutor(1) as pool:
            other_side = None
            if self.compose is not None:
                other_side = pool.submit(self._visit, self.compose, self._play_compose)
            self._visit(self.cluster, self._play_cluster)
            if other_side is not None:
                other_side.result()
        fault = json.dumps(dataclasses.asdict(self.fault))
        (self._side.directory / "fault.json").write_text(fault)

    def violations(self) -> list[str]:
        compose = self.compose.record if self.compose else None
        found = server_rules.violations(self._event, compose, self.cluster.record, self.fault)
        return self.errors or list(found)

    def _visit(self, site: Site, play: Callable[[Site], None]) -> None:
        try:
            with site.traffic.flowing():
                play(site)
                has_recovered = site.wait_until_steady()
            if has_recovered:
                site.record.orders = site.traffic.orders()
        except threading.BrokenBarrierError:
            self.errors.append(f"{site.side.name} was broken off")
        except (LabError, AssertionError, subprocess.TimeoutExpired) as error:
            self.errors.append(str(error))  # `wait_for` gives up with an AssertionError
            self._together.abort()
        except BaseException:
            self._together.abort()  # or the other side would wait for ever
            raise
        site.close()

    def _play_compose(self, site: Site) -> None:
        site.launch(self._release)
        host = self._servers.compose_host
        with self._event.fault(Scene(self._servers.lab, host, leader=host)):
            site.wait(self._event.duration_s)
        site.wait(AFTERMATH_S)

    def _play_cluster(self, site: Site) -> None:
        event = self._event
        scene = casting.cast(site, event, self._release)
        self.fault.host = f"h{scene.host}"
        self.fault.was_leader = scene.host == scene.leader
        struck = {scene.host, scene.leader} if event.strikes_leader_too else {scene.host}
        self._side.command_host = min(set(HOSTS) - struck)
        if event.holds_lock:
            self._hold_lock(scene.host)
        site.open()
        with ThreadPoolExecutor(1) as pool:
            if event.is_named_afterwards:
                with self._fault(scene):
                    site.wait(event.duration_s)
                with self._asking(pool, delay_s=_QUESTION_PAUSE_S):
                    site.wait(AFTERMATH_S)
            else:
                with self._fault(scene), self._asking(pool, delay_s=_FIRST_QUESTION_S):
                    self._endure(scene)
                site.wait(AFTERMATH_S)
        if self._questions is not None:
            self._questions.result()
        casting.wait_until_whole(scene.lab)

    @contextmanager
    def _fault(self, scene: Scene) -> Iterator[None]:
        self.fault.began_s = time.monotonic()
        with self._event.fault(scene):
            yield
            self.fault.repair_began_s = time.monotonic()
        self.fault.repaired_s = time.monotonic()

    def _endure(self, scene: Scene) -> None:
        with self.cluster.lasting(self._event.duration_s):
            if self._event.needs_disk:  # an idle manager writes nothing, and would not notice
                asked = self._side.command_host
                for is_set in (True, False):
                    casting.set_label(scene.lab, asked, "written", is_set=is_set, asked=asked)
            if self._event.holds_lock:
                self._wait_for_lock(scene.host)
            if self._event.is_reported_everywhere:
                self._wait_for_alert()

    @contextmanager
    def _asking(self, pool: ThreadPoolExecutor, delay_s: float) -> Iterator[None]:
        """Ask for the cause while the context lasts. The last answer may come after its end."""
        ended = threading.Event()
        self._questions = pool.submit(self._ask, ended, delay_s)
        try:
            yield
        finally:
            ended.set()

    def _ask(self, ended: threading.Event, delay_s: float) -> None:
        while not ended.wait(delay_s):
            delay_s = _QUESTION_PAUSE_S
            silent = server_rules.silent_sources(self._event, self.fault)
            if "status" in silent:
                done = self._side.command("status", self.name)
                self.fault.statuses.append(done.stdout + done.stderr)
            if "doctor" in silent and not ended.is_set():
                done = self._side.command("cluster", "doctor", "--json")
                for finding in json.loads(done.stdout or "[]"):  # there may be no leader
                    node = finding.get("Node", "")
                    self.fault.findings.append(Finding(node, finding["Check"], finding["Text"]))

    def _wait_for_alert(self) -> None:
        earlier = len(self._reports.announced())
        while "alerts" in server_rules.silent_sources(self._event, self.fault):
            if time.monotonic() > self.fault.began_s + ALERT_LIMIT_S:
                return
            self.cluster.wait(_POLL_S)
            self.fault.alerts = self._reports.announced()[earlier:]

    def _hold_lock(self, host: int) -> None:
        holder = next(self._side.containers("web", [host]))
        if not self._can_lock(host):
            raise LabError(f"{self.name}: the free lock cannot be taken")
        if not self._get(holder, "/lock/hold") or self._can_lock(host):
            raise LabError(f"{self.name}: the replica on h{host} does not hold the lock")

    def _wait_for_lock(self, struck: int) -> None:
        while time.monotonic() < self.fault.began_s + LOCK_PATIENCE_S:
            with suppress(LabError):  # the replica may just have ended
                if self._can_lock(struck):
                    self.fault.lock_wait_s = time.monotonic() - self.fault.began_s
                    return
            self.cluster.wait(_POLL_S)

    def _can_lock(self, struck: int) -> bool:
        """Return whether a replica of another host gets the lock now."""
        replicas = self._side.containers("web", sorted(set(HOSTS) - {struck}))
        return any(self._get(replica, "/lock/try") for replica in replicas)

    def _get(self, replica: Container, path: str) -> bool:
        """Ask one replica for a page, and return whether it has answered with success."""
        lab = self._servers.lab
        pid = lab.engine(replica.host, "GET", f"/containers/{replica.id}/json")["State"]["Pid"]
        done = lab.enter(
            replica.host, "nsenter", "-t", str(pid), "-n",
            "curl", "-sf", "-m10", "--noproxy", "*", f"http://127.0.0.1:{WEB_PORT}{path}",
            check=False,
        )  # fmt: skip
        return done.returncode == 0


def compare_in_turn(cases: Sequence[ServerCase], servers: Servers) -> Iterator[ServerComparison]:
    """Run the cases one after the other, and yield each when it has ended."""
    reports = Reports(servers)
    with reports.receiving_alerts():
        for case in cases:
            comparison = ServerComparison(case, servers, reports)
            comparison.run()
            yield comparison
