"""Plays hanging engines, dying daemons and changing managers against the real leases of nodes.

It adds steps to `data_simulation`, and all judgments of `data_ledger` apply. Each host has the
real `VolumeFences` with real files; only the guard's process is played. No volume may fail over
while a container still writes to it, and no container may be killed where that helps nobody.
"""

import asyncio
from random import Random
from unittest.mock import patch

from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.features.backups.node import fence_guard, fences
from cluster.features.backups.node.fences import VolumeFences
from cluster.model.nodes.node import ManagerStatus
from cluster.model.tasks.observed_container import ObservedContainer
from cluster.model.volumes.volume_recovery import Lease
from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_containers import Container
from tests.simulation.data_hosts import Host
from tests.simulation.data_scenarios import Project, Scenario, Step
from tests.simulation.data_simulation import DataSimulation

TWO_WRITERS = "a volume fails over while a container writes to it"
NEEDLESS_KILL = "a container is killed although no failover could follow"

_PROJECTS: tuple[Project, ...] = (
    {"db": ("fenced",)},
    {"db": ("fenced",)},
    {"db": ("fenced", "log")},
    {"db": ("fenced", "plain")},
)
_WEIGHTS = {
    "hang_engine": 3,
    "stop_daemon": 3,
    "lose_node": 2,
    "change_managers": 4,
    "heal": 4,
    "lose_leader": 1,
    "crash": 1,
    "update": 0.5,
    "back_up": 1,
    "outlast_leases": 1,
}
_STEPS = 8
_WAITS_S = (0.0, 0.3, 1.0, 2.5, 6.0, 28.0)  # a renewal takes two seconds, and a failover twenty
_GUARD_S = 0.5
_LATENCY_S = 0.2  # of a request, and again of its response
_SETTLING_S = 12.0
_OUTAGE_S = 25.0


def lease_scenario_of(seed: int) -> Scenario:
    rng = Random(seed)
    kinds = rng.choices(list(_WEIGHTS), list(_WEIGHTS.values()), k=_STEPS)
    steps = [Step(kind, rng.randrange(1 << 30), rng.choice(_WAITS_S)) for kind in kinds]
    first = (Step("update", seed), Step("back_up", seed, 0.3))
    return Scenario(rng.choice(_PROJECTS), (*first, *steps, Step("heal", seed, 10.0)))


class HostFences:
    """The leases of one host, whose stackd may end and start again."""

    def __init__(self, cluster: DataCluster, host: Host) -> None:
        self.kills = 0
        self._cluster = cluster
        self._host = host
        self._directory = cluster.root / f"{host.name}.leases"
        self._daemon: asyncio.Task[None] | None = None
        self.start_daemon()
        cluster.spawn(self._guard())

    def start_daemon(self) -> None:
        if self._daemon is not None:
            return
        host = self._host
        self._fences = VolumeFences(
            self._directory, self._ask, lambda: host.has_outage, self._report
        )
        for one in host.running():
            self._fences.follow(
                one.task, ObservedContainer(container_id=one.task.id, phase="running")
            )
        self._daemon = self._cluster.spawn(self._fences.run())

    def stop_daemon(self) -> None:
        if self._daemon is not None:
            self._daemon.cancel()
        self._daemon = None

    async def arm(self, container: Container) -> bool:
        try:
            await self._fences.arm(container.task, container.task.id)
        except Unavailable:
            return False
        return True

    def end(self, container: Container) -> None:
        self._fences.end(container.task.id)

    async def _ask(self, request: Lease) -> Lease:
        await asyncio.sleep(_LATENCY_S)
        host = self._host
        leader = self._cluster.leader if request.in_outage and host.has_outage else host.leader
        if leader is None:
            raise Unavailable("no manager can be reached")
        response = await leader.recovery.lease(host._identity, request)
        await asyncio.sleep(_LATENCY_S)
        return response

    def _report(self, is_unfenced: bool) -> None:
        """Have the host register again if its description changes."""
        if is_unfenced != self._host.is_unfenced:
            self._cluster.seen["unfenced hosts" if is_unfenced else "hosts fenced again"] += 1
            self._host.is_unfenced = is_unfenced
            self._host.leader = None
            self._host.wake.set()

    async def _guard(self) -> None:
        while True:
            await asyncio.sleep(_GUARD_S)
            for one in self._host.running():
                lease = self._directory / one.task.id
                if (
                    lease.exists()
                    and float(lease.read_text().split()[1]) <= self._cluster.loop.time()
                ):
                    self._cluster.seen["fenced containers"] += 1
                    self.kills += 1
                    self._host.kill(one)


class LeaseSimulation(DataSimulation):
    """One run of such a scenario."""

    def play(self) -> None:
        with (
            patch.object(fences, "_since_boot_s", self.cluster.loop.time),
            patch.object(fence_guard, "processes_of", self._processes_of),
            patch.object(VolumeFences, "_guard", lambda *_: None),
            patch.object(VolumeFences, "_guard_all", lambda _: asyncio.Event().wait()),
        ):
            super().play()

    def hang_engine(self) -> None:
        for host in self.user.some([one for one in self._workers() if one.leader is not None]):
            self.user.note(f"the engine of {host.name} hangs")
            self.seen["hanging engines"] += 1
            self.cluster.cut(host)
            host.has_outage = True

    def stop_daemon(self) -> None:
        for host in self.user.some(self._workers()):
            self.user.note(f"stackd ends on {host.name}")
            self.cluster.cut(host)
            host.fences.stop_daemon()

    def change_managers(self) -> None:
        """Make a worker one of two managers, or all workers again.

        The others go on deciding without it, as they do after ``--force-new-cluster``.
        """
        if self.cluster.leader is None:
            return
        nodes = [
            node for node in self.cluster.state.nodes if node.id != self.cluster.manager.node_id
        ]
        if promoted := [node for node in nodes if node.manager_status is not None]:
            self.user.note(f"{promoted[0].hostname} is no longer needed for a majority")
            self.cluster.store.put(replace(promoted[0], manager_status=None))
            return
        for host in self.user.some(self._workers()):
            self.user.note(f"{host.name} becomes one of two managers")
            status = ManagerStatus(raft_id=2, addr="10.0.0.2:2377")
            self.cluster.store.put(
                replace(self.cluster.state.node(host.node_id), manager_status=status)
            )

    def outlast_leases(self) -> None:
        """Let a host hang or lose its daemon for long, where no failover may follow."""
        self.heal()
        self.cluster.elect()
        self.cluster.run_for(_SETTLING_S)
        for host in self.user.some([one for one in self._workers() if one.running()]):
            kills = host.fences.kills
            is_needed = self.cluster.state.node(host.node_id).manager_status is not None
            self.user.note(
                f"{'stackd' if is_needed else 'the engine'} hangs on {host.name} for long"
            )
            self.cluster.cut(host)
            host.has_outage = not is_needed
            self.cluster.run_for(_OUTAGE_S)
            self.seen["outlasted leases"] += 1
            if host.fences.kills > kills:
                self._ledger.fail(NEEDLESS_KILL, host.name)

    def heal(self) -> None:
        for host in self._hosts():
            host.has_outage = False
            host.fences.start_daemon()
        super().heal()

    def _watch(self) -> None:
        super()._watch()
        for host in self._hosts():
            host.fences = HostFences(self.cluster, host)

    def _on_restored(self, name: str, host: str) -> None:
        for other in self._hosts():
            if other.name != host and other.users_of(name):
                self._ledger.fail(TWO_WRITERS, f"{name} is in use on {other.name}")
        super()._on_restored(name, host)

    def _workers(self) -> list[Host]:
        """Return the workers with data, or else all of them."""
        workers = [host for host in self._hosts() if host is not self.cluster.manager]
        return list(filter(self._has_data, workers)) or workers

    def _processes_of(self, container_id: str) -> list[int]:
        running = (one for host in self._hosts() for one in host.running())
        return [1 for one in running if one.task.id == container_id]
