"""The hosts of `data_simulation`: an agent that runs containers, whose programs write.

A host talks to the real dispatcher; `data_volumes` has its volumes. As on a real node, a container
that is cut off goes on until its lease ends, and none starts while the agent's guard sees another
writer. The end of a container is reported only after its first write to a volume.
"""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from cluster.ca.identity import NodeIdentity
from cluster.dispatcher import assignments
from cluster.errors import ClusterError
from cluster.executor.slots.slot_mounts import slot_labels
from cluster.features.backups.rules.lease_limits import limits_of
from cluster.locality import former_writers, runs
from cluster.locality.vanished import NEEDED_VOLUMES_LABEL
from cluster.model.ids import ClusterId, NodeId, TaskId
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.tasks.task import ContainerStatus, Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes.volume_recovery import Lease
from cluster.rpc.messages import TaskStatusUpdate
from cluster.store.change import Change, Deleted
from stack.engine_api.anonymous_volumes import anonymous_name, is_anonymous, keeps_anonymous
from stack.engine_api.backup_policy import without_policy
from stack.engine_api.host_paths import PATH_LABEL, is_within
from stack.engine_api.well_known import SHARED, VOLUME_LABEL
from tests.simulation import data_deliveries
from tests.simulation.data_compose_file import DATABASES, IDLE, PROJECT
from tests.simulation.data_containers import (
    Container,
    Mounted,
    MountedPath,
    labels_of,
    name_of,
    task_name,
)
from tests.simulation.data_ledger import Use
from tests.simulation.data_programs import FILES, PROGRAMS, row_of
from tests.simulation.data_volumes import HostVolumes

if TYPE_CHECKING:
    from tests.simulation.data_cluster import DataCluster, Leader
    from tests.simulation.data_leases import HostFences

S = TaskState
LATENCY_S = 0.1
_ROUNDING_S = 1e-6  # the loop runs a timer together with one that is due a moment earlier


class Host:
    """A machine with an engine and an agent; containers take `stop_s` to end."""

    def __init__(self, cluster: DataCluster, name: str, stop_s: float) -> None:
        self.name = name
        self.node_id = NodeId(name.ljust(25, "0"))
        self.is_connected = True
        self.is_gone = False
        self.was_drained = False  # and had stopped its containers when it was lost
        self.has_reported = False  # its volumes, since the last restore of the cluster
        self.delays_volumes = False  # their reports
        self.delays_statuses = False
        self.writes_at_stop = False  # its containers, to the volumes that are otherwise idle
        self.has_outage = False  # it has no session for lack of its engine, but a network
        self.is_unfenced = False  # as it describes itself
        self.fences: HostFences | None = None  # the real ones, in place of the leases here
        self.leader: Leader | None = None  # the one with which it has a session
        self.containers: dict[TaskId, Container] = {}
        self.storage = HostVolumes(cluster, self)
        self.wake = asyncio.Event()
        self._cluster = cluster
        self._ledger = cluster.ledger
        self._stop_s = stop_s
        self._is_report_due = True

    def running(self) -> list[Container]:
        return [one for one in self.containers.values() if one.state is S.RUNNING]

    def users_of(self, name: str) -> list[Container]:
        """Return the containers that run with some storage."""
        return [one for one in self.running() if any(use.name == name for use in one.uses)]

    def file_at(self, place: MountedPath) -> Path:
        return self.storage.top(place.mounted.use.name) / place.inside

    # -- what happens to it ------------------------------------------------------------------

    def lose_session(self) -> None:
        """Let the leases run out from now on."""
        self.leader = None
        for one in self.running() if self.fences is None else ():
            if one.lease_ends is None and (limits := limits_of(one.task)):
                loop = self._cluster.loop
                one.lease_ends = loop.call_later(min(limits.values()), self.kill, one)

    def kill(self, container: Container, state: TaskState = S.FAILED) -> None:
        self._end(container, state)
        self.wake.set()

    def power_off(self) -> None:
        for one in self.running():
            self._end(one, S.FAILED)

    def write(self) -> None:
        """Let every container write, and judge those that the managers want."""
        for one in self.running():
            is_wanted = self._refresh(one)
            for use in one.uses:
                # Nobody has started it, and it is stopped when the newer data is reported.
                holders = (self._cluster.hosts[h] for h in self._ledger.holders(use.name))
                is_unknown = one.has_outlived_cluster and not any(h.has_reported for h in holders)
                is_excused = is_unknown and not self._ledger.may_use(use.name, self.name)
                if is_wanted and not is_excused and not self._is_only_read(use):
                    self._ledger.check(use)
            self._work(one)

    def needs(self, change: Change) -> bool:
        """Whether a change of one of its tasks is more than its own report."""
        known = self.containers.get(TaskId(change.item.id))
        if known is None or isinstance(change, Deleted):
            return True
        task = change.item
        assert isinstance(task, Task)
        is_rejected = task.status.state is S.REJECTED
        return is_rejected or task.desired_state != known.task.desired_state

    def report_soon(self) -> None:
        self._is_report_due = True
        self.wake.set()

    # -- the agent ---------------------------------------------------------------------------

    async def run(self) -> None:
        while await self.wake.wait():
            await asyncio.sleep(LATENCY_S)
            self.wake.clear()
            with suppress(ClusterError):
                await self._listen()
            for one in list(self.containers.values()):
                await self._advance(one)
            with suppress(ClusterError):
                await self._report()

    @property
    def _identity(self) -> NodeIdentity:
        never = Timestamp(0)
        return NodeIdentity(
            node_id=self.node_id,
            role="worker",
            cluster_id=ClusterId(""),
            not_before=never,
            not_after=never,
        )

    async def _listen(self) -> None:
        leader = self._cluster.leader
        if not self.is_connected or leader is None:
            return
        is_new = self.leader is not leader
        if is_new:
            await leader.register(self, [one.task.id for one in self.running() if one.is_wanted])
            if not self.is_connected or self._cluster.leader is not leader:
                return
            self.leader, self._is_report_due = leader, True
        tasks = {t.id: t for t in self._assigned(leader)}
        for task in tasks.values():
            if (known := self.containers.get(task.id)) is not None:
                known.task, known.is_dismissed = task, False
                known.reported = task.status.state if is_new else known.reported
            elif S.ASSIGNED <= task.status.state <= S.RUNNING:
                known = self.containers[task.id] = Container(task)
                known.archives = data_deliveries.archives_of(task, leader.store.view())
                if task.status.state > S.READY:  # of a restored cluster: its container is gone
                    known.state = S.FAILED
        for one in list(self.containers.values()):
            one.is_dismissed = one.task.id not in tasks
            if one.is_dismissed and one.state is not S.RUNNING:
                del self.containers[one.task.id]
                self._tidy(one)
            elif one.lease_ends is not None and await self._has_lease(one) and one.lease_ends:
                one.lease_ends.cancel()
                one.lease_ends = None

    def _assigned(self, leader: Leader) -> list[Task]:
        state = leader.store.view()
        return [assignments._for_node(state, task) for task in state.tasks_of_node(self.node_id)]

    async def _advance(self, one: Container) -> None:
        now_s = self._cluster.loop.time()
        if one.state is S.RUNNING and not one.is_wanted and not one.stops_at_s:
            one.stops_at_s = now_s + self._stop_s
            self._cluster.loop.call_later(self._stop_s, self.wake.set)
        elif one.state is S.RUNNING and 0 < one.stops_at_s <= now_s + _ROUNDING_S:
            self._end(one, S.SHUTDOWN)
            self.wake.set()  # others may have waited for it
        elif one.state < S.RUNNING and not one.is_wanted:
            one.state = S.SHUTDOWN
        elif one.state < S.RUNNING and self.is_connected:
            if one.state < S.READY:
                self._prepare(one)
            if one.state is S.REJECTED:
                return
            if one.task.desired_state is not S.READY and await self._may_start(one):
                self._start(one)

    async def _may_start(self, one: Container) -> bool:
        has_lease = await self._has_lease(one)
        ending = (
            replace(other.task, desired_state=S.REMOVE) if other.is_dismissed else other.task
            for other in self.running()
            if not other.is_wanted
        )
        if any(former_writers.common_storage(one.task, task) for task in ending):
            return False
        if any(runs.contested(one.task, other.task) for other in self.running()):
            return False
        kept = (mounted.use.name for mounted in one.mounts if mounted.is_anonymous)
        if any(self.storage.has_writes(name) and self.users_of(name) for name in kept):
            return False
        return has_lease and self.is_connected

    async def _has_lease(self, one: Container) -> bool:
        if self.fences is not None:
            return await self.fences.arm(one)
        if not (volumes := frozenset(limits_of(one.task))):
            return True
        with suppress(ClusterError):
            if self.leader is not None:
                lease = await self.leader.recovery.lease(self._identity, Lease(volumes=volumes))
                return lease.volumes == volumes and self.leader is not None
        return False

    async def _report(self) -> None:
        changed = [one for one in self.containers.values() if one.state > one.reported]
        changed = [one for one in changed if not self._awaits_report_of_writes(one)]
        if self.leader is not None and changed and not self.delays_statuses:
            updates = [self._status(one) for one in changed]
            await self.leader.write_statuses(updates)
            for one, update in zip(changed, updates, strict=True):
                one.reported = update.status.state
        if self.leader is not None and self._is_report_due and not self.delays_volumes:
            report = self.storage.report()
            self._is_report_due, self.has_reported = False, True
            await self.leader.reports.report(self._identity, report)
            self.storage.note_received(report)
            if any(one.reported < one.state for one in self.containers.values()):
                self.wake.set()  # their ends may have waited for this report

    def _awaits_report_of_writes(self, one: Container) -> bool:
        """Whether a container has ended after a first write that the managers do not know of."""
        if not one.state.is_terminal or not one.has_run:
            return False
        is_unknown = any(self.storage.has_unreported_write(use.name) for use in one.uses)
        self._is_report_due |= is_unknown
        return is_unknown

    def _status(self, one: Container) -> TaskStatusUpdate:
        status = TaskStatus(
            state=one.state,
            timestamp=self._cluster.clock.now(),
            container=ContainerStatus(container_id=one.task.id) if one.has_run else None,
        )
        return TaskStatusUpdate(task_id=one.task.id, status=status)

    # -- the engine --------------------------------------------------------------------------

    def _prepare(self, one: Container) -> None:
        task = one.task
        named = [mount for mount in task.spec.container.mounts if mount.source]
        one.state = S.READY
        one.mounts = [Mounted(mount, self._use(task, mount)) for mount in named]
        for mount in self._anonymous_mounts(task):
            one.mounts.append(Mounted(mount, self._use(task, mount), is_anonymous=True))
        needed = task.service_labels.get(NEEDED_VOLUMES_LABEL, "").split()
        if any(use.name in needed and use.name not in self.storage.volumes for use in one.uses):
            self._cluster.seen["tasks refused by their nodes"] += 1
            one.state = S.REJECTED
        else:
            self._create_volumes(one)

    def _create_volumes(self, one: Container) -> None:
        for mounted in one.mounts:
            is_named = not mounted.is_anonymous or keeps_anonymous(one.task.service_labels)
            if mounted.mount.type == "volume" and is_named:
                self.storage.create(mounted.use.name, without_policy(labels_of(mounted.mount)))

    def _anonymous_mounts(self, task: Task) -> list[Mount]:
        """Return the volumes of a task's slot; a run gets only those with data that nobody uses."""
        declared = [mount.target for mount in task.spec.container.mounts if not mount.source]
        mounts = []
        for target in (*declared, *self._cluster.image_volumes.get(_role_of(task), ())):
            name = anonymous_name(task.service_name, task.slot, target)
            if not task.one_off or (self.storage.has_writes(name) and not self.users_of(name)):
                options = VolumeOptions(labels=slot_labels(task, task.slot, target))
                mounts.append(Mount(source=name, target=target, volume_options=options))
        return mounts

    def _start(self, one: Container) -> None:
        self._create_volumes(one)
        try:
            data_deliveries.deliver(self._cluster, self.storage, one)
        except ClusterError:
            one.state = S.FAILED
            return
        one.state = S.RUNNING
        one.has_run = True
        is_wanted = self._refresh(one)
        for use in one.uses:
            self._ledger.start(use, is_wanted=is_wanted and not self._is_only_read(use))
            self._cluster.exchanges.start(use)
        self._cluster.on_start(one)
        self._work(one)
        self._cluster.seen["starts of runs" if one.task.one_off else "starts"] += 1

    def _end(self, one: Container, state: TaskState) -> None:
        if one.state is not S.RUNNING:
            return
        self._work(one)
        for mounted in one.mounts if self.writes_at_stop else ():
            if mounted.mount.target == IDLE:
                self.note_write(mounted.use)
        one.state = state
        if self.fences is not None:
            self.fences.end(one)
        for mounted in one.mounts:
            self._ledger.stop(mounted.use)
            if mounted.is_anonymous and mounted.use.name not in self.storage.volumes:
                self._ledger.remove(mounted.use.name, self.name, "removed with its container")

    def _tidy(self, removed: Container) -> None:
        """Remove the anonymous volumes without data that only a removed container has had."""
        for name in (mounted.use.name for mounted in removed.mounts if mounted.is_anonymous):
            is_used = any(use.name == name for one in self.containers.values() for use in one.uses)
            if name in self.storage.volumes and not is_used and not self.storage.has_writes(name):
                self.storage.remove(name, "removed as unused")

    # -- the programs ------------------------------------------------------------------------

    def _work(self, one: Container) -> None:
        """Let a container's program write once to each storage that it keeps data in."""
        for mount, use, _ in one.mounts:
            if use.is_written and not _is_of_path(mount) and not self.storage.is_emptied(use.name):
                self.note_write(use)
        for path, program in PROGRAMS.items():
            place = one.place_of(path)
            if place is None or not place.mounted.use.is_written:
                continue
            if path not in FILES or self.file_at(place).is_file():
                row = row_of(self.note_write(place.mounted.use))
                program(self._cluster.writer(row), self.file_at(place))
                self.storage.look_soon(place.mounted.use.name)
        if (place := one.place_of("src")) and not place.mounted.mount.read_only:
            self._cluster.writer(b"code").append(self.file_at(place) / "__pycache__/main.pyc")

    def note_write(self, use: Use) -> int:
        """Return the number of a container's write, which the host is going to notice."""
        number = self._ledger.write(use)
        if not self.storage.is_of_path(use.name):
            self.storage.look_soon(use.name)
        return number

    def _use(self, task: Task, mount: Mount) -> Use:
        command = " ".join(task.spec.container.args)
        return Use(
            name=name_of(mount, task.slot),
            host=self.name,
            task=task_name(task),
            role=f"{command} {task.id}" if command else _role_of(task),
            service_id=task.service_id,
            slot=task.slot,
            is_written=not mount.read_only and _is_for_data(mount),
            is_shared=self._is_shared(task, mount),
            is_of_database=_role_of(task) in DATABASES,
            is_of_run=task.one_off is not None,
        )

    def _is_shared(self, task: Task, mount: Mount) -> bool:
        """Whether tasks may write side by side; replicas do, and a run is one of them."""
        if not _is_of_slot(mount) and self._has_replicas(task):
            return True
        return labels_of(mount).get(VOLUME_LABEL) == SHARED

    def _is_only_read(self, use: Use) -> bool:
        """Whether no service writes to a path of the hosts, so that any node's files will do."""
        if use.is_written or not use.name.startswith("/"):
            return False
        containers = (one.spec.task_template.container for one in self._cluster.state.services)
        mounts = (mount for container in containers for mount in container.mounts)
        return all(mount.read_only for mount in mounts if mount.source == use.name)

    def _has_replicas(self, task: Task) -> bool:
        state = self._cluster.state
        if task.one_off:
            origin = state.service_by_name(task.service_name)
            return origin is not None and origin.spec.replicas_when_started > 1
        service = state.service(task.service_id)
        return service is None or service.spec.replicas_when_started > 1

    def _refresh(self, one: Container) -> bool:
        """Follow the scaling of a task's service; return whether the managers want the task."""
        task = self._cluster.state.task(one.task.id)
        if task is None or not task.is_active or self.leader is None:
            return False
        if task.node_id != self.node_id:  # it had no node yet in the backup of a restored cluster
            return False
        for mount, use, _ in one.mounts:
            use.is_shared |= self._is_shared(task, mount)
        return True


def _role_of(task: Task) -> str:
    return task.spec.container.image.partition(":")[0]


def _is_of_path(mount: Mount) -> bool:
    return mount.target.startswith(PROJECT) or PATH_LABEL in labels_of(mount)


def _is_of_slot(mount: Mount) -> bool:
    return "{{" in mount.source or is_anonymous(mount.source, labels_of(mount))


def _is_for_data(mount: Mount) -> bool:
    """Whether a program writes to a mount all the time, if it may."""
    if _is_of_path(mount):
        return any(is_within(f"{PROJECT}/{path}", mount.target) for path in PROGRAMS)
    return mount.target != IDLE
