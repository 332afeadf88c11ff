"""The hosts of `data_simulation`: an agent that runs containers, and the steps on volumes.

A host talks to the real dispatcher and carries out the real leader's steps, on a disk of
`data_ledger`. As on a real node, a container that is cut off goes on until its lease ends, and none
starts while the agent's guard sees another writer.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from cluster.ca.identity import NodeIdentity
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.features.backups import steps as backup_steps
from cluster.features.backups.rules.lost_volumes import limits_of
from cluster.features.volumes import steps
from cluster.locality import former_writers
from cluster.model.container import Mount
from cluster.model.ids import ClusterId, NodeId, TaskId
from cluster.model.node import Node
from cluster.model.node_step import NodeStep
from cluster.model.task import ContainerStatus, Task, TaskStatus
from cluster.model.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volume import LINKED, FrozenVolume, Measures, NodeVolume, VolumeBackup
from cluster.model.volume_recovery import ASIDE_LABEL, Lease
from cluster.rpc.messages import ResponsePart, TaskStatusUpdate, VolumesReport
from cluster.store.change import Change, Deleted
from stack.engine_api.backup_policy import without_policy
from stack.engine_api.well_known import SHARED, VOLUME_LABEL
from tests.simulation.data_ledger import EMPTY, Content, Use, is_ruined

if TYPE_CHECKING:
    from tests.simulation.data_cluster import DataCluster, Leader

S = TaskState
LATENCY_S = 0.1
STEP_S = 0.1


@dataclass
class Container:
    """A task as its node knows it."""

    task: Task
    uses: list[Use]
    state: TaskState = S.ASSIGNED
    reported: TaskState = S.ASSIGNED
    has_run: bool = False
    is_dismissed: bool = False  # the managers have forgotten the task
    has_outlived_cluster: bool = False  # it has run since before a restore
    stops_at_s: float = 0.0
    lease_ends: asyncio.TimerHandle | None = field(default=None, repr=False)

    @property
    def is_wanted(self) -> bool:
        return self.task.is_wanted and not self.is_dismissed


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
        self.leader: Leader | None = None  # the one with which it has a session
        self.containers: dict[TaskId, Container] = {}
        self.volumes: dict[str, NodeVolume] = {}
        self.wake = asyncio.Event()
        self._cluster = cluster
        self._ledger = cluster.ledger
        self._disk = cluster.ledger.disks[name]
        self._stop_s = stop_s
        self._backups: dict[tuple[str, str], VolumeBackup] = {}
        self._marks: dict[str, str] = {}
        self._removed: set[str] = set()
        self._is_report_due = True
        self._mirrors: dict[tuple[str, str], Content] = {}  # by volume and transfer
        self._staged: dict[tuple[str, str], tuple[Content, str]] = {}  # with the host it is from

    # -- what happens to it ------------------------------------------------------------------

    def lose_session(self) -> None:
        """Let the leases run out from now on."""
        self.leader = None
        for one in self.running():
            if one.lease_ends is None and (limits := limits_of(one.task)):
                loop = self._cluster.loop
                one.lease_ends = loop.call_later(min(limits.values()), self.kill, one)

    def kill(self, container: Container) -> None:
        self._end(container, S.FAILED)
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
                if is_wanted and not (is_unknown and not self._ledger.may_use(use.name, self.name)):
                    self._ledger.check(use)
                self._ledger.write(use)

    def needs(self, change: Change) -> bool:
        """Whether a change of one of its tasks is more than its own report."""
        known = self.containers.get(TaskId(change.item.id))
        if known is None or isinstance(change, Deleted):
            return True
        return (
            isinstance(change.item, Task) and change.item.desired_state != known.task.desired_state
        )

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
            self.leader, self._is_report_due = leader, True
        tasks = {t.id: t for t in leader.store.view().tasks_of_node(self.node_id)}
        for task in tasks.values():
            if (known := self.containers.get(task.id)) is not None:
                known.task, known.is_dismissed = task, False
                known.reported = task.status.state if is_new else known.reported
            elif S.ASSIGNED <= task.status.state <= S.RUNNING:
                known = self.containers[task.id] = Container(task, self._uses_of(task))
                if task.status.state > S.READY:  # of a restored cluster: its container is gone
                    known.state = S.FAILED
        for one in list(self.containers.values()):
            one.is_dismissed = one.task.id not in tasks
            if one.is_dismissed and one.state is not S.RUNNING:
                del self.containers[one.task.id]
            elif one.lease_ends is not None and await self._has_lease(one) and one.lease_ends:
                one.lease_ends.cancel()
                one.lease_ends = None

    async def _advance(self, one: Container) -> None:
        now_s = self._cluster.loop.time()
        if one.state is S.RUNNING and not one.is_wanted and not one.stops_at_s:
            one.stops_at_s = now_s + self._stop_s
            self._cluster.loop.call_later(self._stop_s, self.wake.set)
        elif one.state is S.RUNNING and 0 < one.stops_at_s <= now_s:
            self._end(one, S.SHUTDOWN)
            self.wake.set()  # others may have waited for it
        elif one.state < S.RUNNING and not one.is_wanted:
            one.state = S.SHUTDOWN
        elif one.state < S.RUNNING and self.is_connected:
            one.state = S.READY
            for mount, use in zip(_mounts(one.task), one.uses, strict=True):
                if mount.type == "volume":
                    self._create(use.name, without_policy(_labels(mount)))
            if one.task.desired_state is not S.READY and await self._may_start(one):
                one.state, one.has_run = S.RUNNING, True
                is_wanted = self._refresh(one)
                for use in one.uses:
                    self._ledger.start(use, is_wanted=is_wanted)
                    self._ledger.write(use)
                self._cluster.seen["starts"] += 1

    async def _may_start(self, one: Container) -> bool:
        has_lease = await self._has_lease(one)
        ending = (
            replace(other.task, desired_state=S.REMOVE) if other.is_dismissed else other.task
            for other in self.running()
            if not other.is_wanted
        )
        is_free = not any(former_writers.common_storage(one.task, task) for task in ending)
        return has_lease and is_free and self.is_connected

    async def _has_lease(self, one: Container) -> bool:
        if not (volumes := frozenset(limits_of(one.task))):
            return True
        with suppress(ClusterError):
            if self.leader is not None:
                lease = await self.leader.recovery.lease(self._identity, Lease(volumes=volumes))
                return lease.volumes == volumes and self.leader is not None
        return False

    def _end(self, one: Container, state: TaskState) -> None:
        if one.state is S.RUNNING:
            for use in one.uses:
                self._ledger.write(use)
                self._ledger.stop(use)
            one.state = state

    async def _report(self) -> None:
        changed = [one for one in self.containers.values() if one.state > one.reported]
        if self.leader is not None and changed and not self.delays_statuses:
            updates = [self._status(one) for one in changed]
            await self.leader.write_statuses(updates)
            for one, update in zip(changed, updates, strict=True):
                one.reported = update.status.state
        if self.leader is not None and self._is_report_due and not self.delays_volumes:
            report = VolumesReport(
                volumes=tuple(self.volumes[name] for name in sorted(self.volumes)),
                removed=tuple(sorted(self._removed)),
                backups=tuple(sorted(self._backups.values(), key=lambda b: (b.volume, b.taken_at))),
            )
            self._is_report_due, self.has_reported = False, True
            await self.leader.reports.report(self._identity, report)
            self._removed.difference_update(report.removed)

    def _status(self, one: Container) -> TaskStatusUpdate:
        status = TaskStatus(
            state=one.state,
            timestamp=self._cluster.clock.now(),
            container=ContainerStatus(container_id=one.task.id) if one.has_run else None,
        )
        return TaskStatusUpdate(task_id=one.task.id, status=status)

    def running(self) -> list[Container]:
        return [one for one in self.containers.values() if one.state is S.RUNNING]

    def _uses_of(self, task: Task) -> list[Use]:
        assert task.spec.container_spec is not None
        return [
            Use(
                name=name_of(mount, task.slot),
                host=self.name,
                task=f"{task.service_name}.{task.slot}",
                role=task.spec.container_spec.image.partition(":")[0],
                service_id=task.service_id,
                slot=task.slot,
                is_written=not mount.read_only,
                is_shared=_is_shared(mount),
                is_single=self._is_single(task, mount),
            )
            for mount in _mounts(task)
        ]

    def _is_single(self, task: Task, mount: Mount) -> bool:
        service = self._cluster.state.service(task.service_id)
        is_one = service is not None and service.spec.replicas <= 1
        return is_one or "{{" in mount.source or _is_shared(mount)

    def _refresh(self, one: Container) -> bool:
        """Follow the scaling of a task's service; return whether the managers want the task."""
        task = self._cluster.state.task(one.task.id)
        if task is None or not task.is_wanted or self.leader is None:
            return False
        if task.node_id != self.node_id:  # it had no node yet in the backup of a restored cluster
            return False
        for mount, use in zip(_mounts(task), one.uses, strict=True):
            use.is_single = self._is_single(task, mount)
        return True

    # -- the engine's volumes ----------------------------------------------------------------

    def _create(self, name: str, labels: Any) -> None:
        if name not in self.volumes:
            self.volumes[name] = NodeVolume(name=name, labels=labels)
            self._marks[name] = self._cluster.new_id()
            self.report_soon()

    def _remove(self, name: str, how: str) -> None:
        self._check_unused(name)
        self._content(name)
        self._ledger.remove(name, self.name, how)
        del self.volumes[name]
        self._removed.add(name)
        self.report_soon()

    def _content(self, name: str) -> Content:
        if name not in self.volumes:
            raise NotFound(f"no such volume: {name}")
        return self._disk.data.get(name, EMPTY)

    def _check_unused(self, name: str, states: tuple[TaskState, ...] = (S.RUNNING,)) -> None:
        for one in self.containers.values():
            if one.state in states and any(use.name == name for use in one.uses):
                raise FailedPrecondition(f"volume {name} is in use")

    # -- the leader's steps ------------------------------------------------------------------

    def carry_out(self, step: NodeStep) -> object:
        """Carry out a step, and return its result."""
        self._cluster.seen[f"steps {step.action}"] += 1
        if isinstance(step, steps.TransferStep):
            key = step.volume, step.transfer_id
            if type(step).__module__ == steps.__name__:
                return self._transfer(step, key)
            return self._back_up(step, key)
        match step:
            case steps.Measure():
                return Measures(sizes=dict.fromkeys(step.volumes, 1), room_bytes=1 << 30)
            case steps.Remove():
                return self._remove(step.volume, "removed")
            case steps.Digest():
                staged = self._staged.get((step.volume, step.transfer_id))
                return _digest(staged[0] if staged else self._content(step.volume))
            case steps.Freeze():
                for name in step.volumes:
                    self._check_unused(name, (S.RUNNING,) * step.is_final)
                    self._mirrors[name, step.transfer_id] = self._content(name)
                return 0.0
            case backup_steps.SetAside() if step.volume in self.volumes:
                content = self._content(step.volume)
                self._remove(step.volume, "set aside")
                self._create(step.new_name, {ASIDE_LABEL: step.volume})
                self._disk.data[step.new_name] = content
            case backup_steps.VerifyChecksums():
                return ""
            case backup_steps.SetAside() | backup_steps.ExpectBackups():
                pass
            case _:
                assert isinstance(step, backup_steps.RemoveMirror), f"no host knows {step}"
        return None

    def _transfer(self, step: steps.TransferStep, key: tuple[str, str]) -> None:
        name = step.volume
        match step:
            case steps.Create():
                self._check_unused(name, (S.RUNNING,) * step.is_move)
                self._create(name, step.labels)
                if step.is_move:
                    self._ledger.remove(name, self.name, "emptied for a move")
            case steps.Push():
                self._check_unused(name, (S.RUNNING,) * step.is_final)
                self._send(step, self._mirrors[key] if step.is_mirrored else self._content(name))
            case steps.Place():
                self._place(step, *self._staged[key])
            case steps.KeepMirror():
                self._content(name)
            case _:
                known = steps.Stage | steps.SendPatches | steps.ApplyPatches | steps.Clean
                assert isinstance(step, known), f"no host knows {step}"

    def _send(self, step: steps.PipedStep, content: Content) -> None:
        target = self._cluster.hosts[step.link.rpartition(" ")[2]]
        target._staged[step.volume, step.transfer_id] = content, self.name

    def _place(self, step: steps.Place, content: Content, source: str) -> None:
        name = step.volume
        self._check_unused(name)
        if self._content(name) and step.is_move:
            raise FailedPrecondition(f"volume {name} was replaced here meanwhile")
        if step.is_move:
            self._ledger.moved(name, source, self.name)
        else:
            self._cluster.on_restored(name, self.name)
        self._disk.data[name], self._marks[name] = content, self._cluster.new_id()

    def _back_up(self, step: steps.TransferStep, key: tuple[str, str]) -> object:
        name = step.volume
        match step:
            case backup_steps.LendMirror():
                self._content(name)
            case backup_steps.Describe():
                content = self._mirrors[key]
                return FrozenVolume(
                    mark=self._marks[name],
                    digest=_digest(content),
                    size_bytes=3 if is_ruined(content) else 1 << 20,
                    is_empty=not content,
                )
            case backup_steps.SumBackup():
                return _digest(self._staged[key][0])
            case backup_steps.PublishBackup():
                self._disk.backups[key], self._backups[key] = self._staged[key][0], step.record
                self.report_soon()
            case backup_steps.RenewBackup() if key in self._backups:
                self._backups[key] = step.record
                self.report_soon()
            case backup_steps.DropBackup():
                self._backups.pop(key, None)
                self._ledger.drop_backup(*key, self.name)
                self.report_soon()
            case backup_steps.RestoreBackup() if (name, step.record.id) in self._backups:
                self._staged[key] = self._disk.backups[name, step.record.id], self.name
            case backup_steps.SendBackup() if (name, step.record.id) in self._backups:
                self._send(step, self._disk.backups[name, step.record.id])
            case (
                backup_steps.RenewBackup()
                | backup_steps.RestoreBackup()
                | backup_steps.SendBackup()
            ):
                raise NotFound(f"the backup of volume {name} is gone")
            case _:
                known = backup_steps.ReceiveBackup | backup_steps.CheckRestored
                assert isinstance(step, known), f"no host knows {step}"
        return None


class HostRequests(NodeRequests):
    """Takes the leader's steps to the hosts."""

    def __init__(self, cluster: DataCluster) -> None:
        self._cluster = cluster
        self._running = {}

    @asynccontextmanager
    async def open(self, node: Node, request: Any) -> AsyncIterator[Any]:
        await asyncio.sleep(STEP_S)
        host = self._cluster.host_of(node.id)
        if host is None or host.leader is None:
            raise Unavailable(f"node {node.shown_name} did not respond")
        try:
            result = host.carry_out(request)
        except ClusterError as error:
            raise FailedPrecondition(f"node {host.name}: {error}") from None
        is_sink = getattr(request, "link", "") == "listen"
        yield _Response(result, LINKED + f"1 {host.name}".encode() * is_sink)


class _Response:
    """The part of `RunningRequest` that the leader uses, for a step that is done."""

    def __init__(self, result: object, head: bytes) -> None:
        self._result, self._head = result, head

    async def head(self) -> ResponsePart:
        return replace(ResponsePart(), data=self._head)

    async def result(self) -> bytes:
        return b"" if self._result is None else msgspec.json.encode(self._result)

    async def chunks(self) -> AsyncIterator[bytes]:
        for chunk in list[bytes]():
            yield chunk


def name_of(mount: Mount, slot: int) -> str:
    """Return the volume or path that a mount has in a slot."""
    return mount.source.replace("{{.Task.Slot}}", str(slot))


def _mounts(task: Task) -> tuple[Mount, ...]:
    assert task.spec.container_spec is not None
    return task.spec.container_spec.mounts


def _labels(mount: Mount) -> dict[str, str]:
    return dict(mount.volume_options.labels or {}) if mount.volume_options else {}


def _is_shared(mount: Mount) -> bool:
    return _labels(mount).get(VOLUME_LABEL) == SHARED


def _digest(content: Content) -> str:
    return str(hash(content))
