"""Leads applications through the same events under Docker Compose and on three nodes.

Before each event every application stores a word, and afterwards its client must read all words.
Compose runs on the engine of h1, beside the cluster. Only the cluster goes on to moves and restores.

An application is started, restarted, killed, stopped and started, given another variable, and left
without power. The power cut ends all processes of the hosts at once, but does not drop what their
kernel has cached. Only Compose may lose words: those of RabbitMQ and SQLite, when it recreates
their containers.
"""

import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tools.applications.catalogue import Application
from tools.applications.installation import Installation
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster
from tools.lab.programs import tool
from tools.workloads.deploying_machines import compose_host, laptop

Report = Callable[[str], None]


def live(cluster: Cluster, applications: Sequence[Application], report: Report) -> None:
    """Run the whole life of some applications side by side; an `AssertionError` ends it."""
    for images in sorted({application.images for application in applications}):
        cluster.load_images(images)
    compose = tool("compose").resolve() / "cli-plugins/docker-compose"
    with laptop(cluster) as deploying, compose_host(cluster, compose) as server:
        stacks = [Installation(application, deploying) for application in applications]
        projects = [Installation(application, server) for application in applications]
        life = _Life(cluster, [*stacks, *projects], report)
        life.begin()
        for name, action in (
            ("restart", Installation.restart),
            ("kill", Installation.kill),
            ("stop and start", Installation.stop_and_start),
        ):
            with life.event(name):
                life.each(action)
        with life.event("change a variable", recreates=True):
            life.each(Installation.change_variable)
        with life.event("cut the power"):
            life.cut_power()
        server.prefix = cluster.lab.argv_in(MANAGER)  # the host has new namespaces now
        life.end_compose()
        with life.event("move"):
            life.move_volumes()
        with life.event("restore on another node"):
            life.restore_volumes()
        with life.event("write once more", restarts=False):
            pass


class _Life:
    """The installations of one run."""

    def __init__(self, cluster: Cluster, installations: list[Installation], report: Report) -> None:
        self._cluster = cluster
        self._installations = installations
        self._report = report
        self._numbers = itertools.count(1)

    def each(self, action: Callable[[Installation], None]) -> None:
        """Do something with all installations at once."""
        with ThreadPoolExecutor(len(self._installations)) as threads:
            list(threads.map(action, self._installations))

    def begin(self) -> None:
        self.each(Installation.up)
        self.each(lambda one: one.wait_healthy(set()))
        self._report("start: all are healthy")

    @contextmanager
    def event(self, name: str, *, recreates: bool = False, restarts: bool = True) -> Iterator[None]:
        """Write, let something happen that `restarts` all containers, and read."""
        number = next(self._numbers)
        self.each(lambda one: one.client.write(number))
        starts = {one: one.starts() if restarts else set() for one in self._installations}
        began_s = time.monotonic()
        yield
        self.each(lambda one: one.wait_healthy(starts[one]))
        self.each(lambda one: self._compare(one, name, recreates=recreates))
        self._report(f"{name}: passed after {time.monotonic() - began_s:.0f} s")

    def _compare(self, installation: Installation, event: str, *, recreates: bool) -> None:
        found = installation.client.read()
        if recreates and installation.application.needs_its_container and not installation.is_stack:
            lost = len(installation.client.written - found)
            self._report(f"{event}: {installation.name} has lost {lost} writes with its container")
            installation.client.written &= found
        expected = installation.client.written
        assert found == expected, f"{event}: {installation.name} has {found}, and not {expected}"

    def cut_power(self) -> None:
        lab = self._cluster.lab
        for switch in (lab.poweroff, lab.poweron):
            with ThreadPoolExecutor(len(HOSTS)) as threads:
                list(threads.map(switch, HOSTS))

    def end_compose(self) -> None:
        self.each(lambda one: None if one.is_stack else one.command("down", "--volumes"))
        self._installations = [one for one in self._installations if one.is_stack]

    def move_volumes(self) -> None:
        """Move each volume to a worker on which it is not. Some take others along."""
        for name, host in self._homes().items():
            if self._homes()[name] == host:
                target = next(worker for worker in WORKERS if worker != host)
                self._cluster.stack("volume", "move", name, f"h{target}")

    def restore_volumes(self) -> None:
        """Let each worker fail in turn, and restore its volumes from their backups."""
        cluster = self._cluster
        unrestored = set(self._homes())
        for worker in WORKERS:
            lost = [name for name, host in self._homes().items() if host == worker]
            if unrestored.isdisjoint(lost):
                continue
            for name in lost:
                cluster.stack("backup", "run", name)
            cluster.lab.poweroff(worker)
            cluster.wait_for_node(worker, "down")
            for name in (one for one in lost if self._homes()[one] == worker):
                cluster.stack("backup", "restore", "--yes", name)
            assert worker not in self._homes().values(), self._homes()
            self.each(lambda one: one.wait_healthy(set()))
            cluster.lab.poweron(worker)
            cluster.wait_for_node(worker, "ready")
            unrestored -= set(lost)

    def _homes(self) -> dict[str, int]:
        """Return the host of each volume that asks for backups."""
        listed = self._cluster.api("GET", "/stackyard/volumes")
        names = {one["Name"] for one in listed["Copies"] if one["Wanted"]}
        wanted = (one for one in listed["Volumes"] if one["Use"] == "data" and one["Name"] in names)
        return {one["Name"]: int(one["Node"].removeprefix("h")) for one in wanted}
