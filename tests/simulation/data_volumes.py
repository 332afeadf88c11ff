"""The volumes of a host of `data_simulation`, and the leader's steps on them.

`data_ledger` knows which writes each volume has. The volume of a project's path also is a real
directory, on which the node's real code works: it delivers files, compares them, says what the
volume holds, and takes over directories.
"""

import io
import os
import shutil
import tarfile
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, NamedTuple
from unittest.mock import patch

from msgspec.structs import replace

from cluster.engine.volume_directory import source_of
from cluster.errors import FailedPrecondition, NotFound
from cluster.executor.fills import volume_files
from cluster.features.backups import restore_steps, room_steps
from cluster.features.backups import steps as backup_steps
from cluster.features.previews.steps import FindRemains, Remains
from cluster.features.volumes import steps
from cluster.features.volumes.node import comparisons
from cluster.features.volumes.node.directories import Directories
from cluster.model.messages.node_step import NodeStep
from cluster.model.stack import stack_of
from cluster.model.volumes.default_room import Footprint
from cluster.model.volumes.volume import FrozenVolume, Measures, NodeVolume, VolumeBackup
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from cluster.rpc.messages import VolumesReport
from stack.engine_api import path_records
from stack.engine_api.anonymous_volumes import is_anonymous
from stack.engine_api.host_paths import DIRECTORY_LABEL, PATH_LABEL
from stack.engine_api.volume_archive import ArchiveReader
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.simulation.data_exchanges import FORMER_DATA
from tests.simulation.data_ledger import EMPTY, SET_ASIDE, Content, is_ruined
from tests.simulation.data_programs import files_in, rows_in

if TYPE_CHECKING:
    from tests.simulation.data_cluster import DataCluster
    from tests.simulation.data_hosts import Host

DEPLOYER = "deployer"
"""The source of a copy that a deployment has sent."""


class Copy(NamedTuple):
    """The data of a volume at one moment: its writes, its files if it is a path's, and its host."""

    content: Content
    files: Path | None
    source: str


class _Ready(NamedTuple):
    """A prepared exchange."""

    step: steps.PrepareExchange
    copy: Copy
    is_of_user: bool


class HostVolumes:
    """What the engine of a host stores, and the backups beside that."""

    def __init__(self, cluster: DataCluster, host: Host) -> None:
        self.volumes: dict[str, NodeVolume] = {}
        self.reported: dict[str, path_records.Content] = {}  # as the managers have last heard
        self.reported_directories: dict[str, str] = {}  # the same, of those that were taken over
        self.reported_empty: set[str] = set()  # the same, of those without a file
        self.taken_over: set[str] = set()  # volumes that have got a directory or file lately
        self._cluster = cluster
        self._host = host
        self._ledger = cluster.ledger
        self._disk = cluster.ledger.disks[host.name]
        self.marks: dict[str, str] = {}
        self.last_runs: dict[str, int] = {}  # the number beside each volume
        self.unreadable: set[str] = set()  # volumes whose mirror cannot be updated
        self.too_large: set[str] = set()  # volumes for whose backups this host has no room
        self._removed: set[str] = set()
        self._looking: set[str] = set()
        self._receiving: dict[str, str] = {}  # the volume that each transfer stages at present
        self._mirrors: dict[tuple[str, str], Copy] = {}  # most of these by volume and transfer
        self._resting: set[tuple[str, str]] = set()  # mirrors of data that was set aside
        self._staged: dict[tuple[str, str], Copy] = {}
        self._ready: dict[tuple[str, str], _Ready] = {}
        self._aside_files: dict[str, Path | None] = {}
        self._backups: dict[tuple[str, str], Copy] = {}
        self._records: dict[tuple[str, str], VolumeBackup] = {}

    def top(self, name: str) -> Path:
        """Return the directory of a path's volume."""
        return self._cluster.root / "volumes" / self._host.name / name / "_data"

    def is_of_path(self, name: str) -> bool:
        return name in self.volumes and PATH_LABEL in self.volumes[name].labels

    def is_anonymous(self, name: str) -> bool:
        return name in self.volumes and is_anonymous(name, self.volumes[name].labels)

    def has_writes(self, name: str) -> bool:
        return bool(self._disk.data.get(name))

    def is_emptied(self, name: str) -> bool:
        return self._ledger.is_emptied(self._disk.data.get(name, EMPTY))

    def lasting_backups(self) -> list[VolumeBackup]:
        """Return the backups that the host may not remove by itself."""
        return [record for record in self._records.values() if not record.is_extra]

    def create(self, name: str, labels: Mapping[str, str]) -> None:
        if name in self.volumes:
            return
        self.volumes[name] = NodeVolume(
            name=name, labels=labels, created_at=self._cluster.clock.now()
        )
        self.marks[name] = self._cluster.new_id()
        if self.is_of_path(name):
            self.top(name).mkdir(parents=True)
        self._host.report_soon()

    def remove(self, name: str, how: str) -> None:
        self._check_unused(name)
        self._content(name)
        self._ledger.remove(name, self._host.name, how)
        self._delete(name)
        self._removed.add(name)

    def vanish(self, name: str) -> None:
        """Remove a volume on the engine itself, so that the next report merely lacks it."""
        self._ledger.vanish(name, self._host.name)
        self._delete(name)

    def _delete(self, name: str) -> None:
        shutil.rmtree(self.top(name).parent, ignore_errors=True)
        del self.volumes[name]
        self.last_runs.pop(name, None)
        self._host.report_soon()

    def mark_as_dumps(self, name: str) -> None:
        """Report a volume's backups as dumps, which no simulated container can make."""
        for key, record in self._records.items():
            self._records[key] = replace(record, is_dump=record.volume == name)
        self._host.report_soon()

    # -- reports -----------------------------------------------------------------------------

    def report(self) -> VolumesReport:
        return VolumesReport(
            volumes=tuple(map(self._described, sorted(self.volumes))),
            removed=tuple(sorted(self._removed)),
            backups=tuple(sorted(self._records.values(), key=lambda b: (b.volume, b.taken_at))),
        )

    def look_soon(self, name: str) -> None:
        """Report a volume that may hold something else now, once the host has noticed that."""
        if name not in self.volumes or name in self._looking:
            return
        now = self._described(name)
        has_moved = now.directory != self.reported_directories.get(name, "")
        is_filled = name in self.reported_empty and not now.is_empty
        if has_moved or is_filled or now.content != self.reported.get(name, ""):
            self._looking.add(name)
            self._cluster.loop.call_later(self._cluster.look_s, self._look, name)

    def has_unreported_write(self, name: str) -> bool:
        return self.reported.get(name) != "written" and self._holds(name) == "written"

    def last_heard(self, name: str) -> path_records.Content | None:
        """Return what the managers have heard of a volume since they have last removed it."""
        return None if name in self._removed else self.reported.get(name)

    def has_reported_files(self, name: str) -> bool:
        """Whether the last report has shown files in this volume, and not in a former one."""
        return name in self.reported.keys() - self.reported_empty - self._removed

    def _look(self, name: str) -> None:
        self._looking.remove(name)
        self._host.report_soon()

    def note_received(self, report: VolumesReport) -> None:
        self._removed.difference_update(report.removed)
        self.reported = {one.name: one.content for one in report.volumes}
        self.reported_empty = {one.name for one in report.volumes if one.is_empty}
        self.reported_directories = {one.name: one.directory for one in report.volumes}

    def _described(self, name: str) -> NodeVolume:
        directory = source_of(self.top(name)) if self.is_of_path(name) else ""
        content = self._holds(name)
        is_empty = content == "empty" if content else not self.has_writes(name)
        return replace(self.volumes[name], content=content, directory=directory, is_empty=is_empty)

    def _holds(self, name: str) -> path_records.Content:
        if self.is_of_path(name):
            return volume_files.content_of(self.top(name))
        if self.is_anonymous(name):
            return "written" if self.has_writes(name) else "empty"
        return ""

    # -- the leader's steps ------------------------------------------------------------------

    async def carry_out(self, step: NodeStep, body: bytes) -> object:
        """Carry out a step that has received a `body`, and return its result."""
        self._cluster.seen[f"steps {step.action}"] += 1
        if isinstance(step, steps.ReceiveArchive):
            return self._receive(step, body)
        if isinstance(step, steps.TransferStep):
            key = step.volume, step.transfer_id
            if type(step).__module__ == steps.__name__:
                return self._transfer(step, key)
            return self._back_up(step, key)
        match step:
            case steps.Measure():
                return Measures(sizes=dict.fromkeys(step.volumes, 1), room_bytes=1 << 30)
            case FindRemains():
                return self._remains(step.stack)
            case steps.Remove() if step.volume not in self.volumes:
                pass
            case steps.Remove():
                self._check_unused(step.volume)
                self._cluster.on_change(step.volume, self._host.name, None)
                self.remove(step.volume, "removed")
            case steps.Digest():
                staged = self._staged.get((step.volume, step.transfer_id))
                return _digest(staged or self._copy(step.volume))
            case steps.Freeze():
                for name in step.volumes:
                    if step.is_final:
                        self._check_unused(name)
                    if name in self.unreadable:
                        raise FailedPrecondition("Input/output error")
                    self._mirrors[name, step.transfer_id] = self._copy(name)
                return 0.0
            case steps.Compare():
                self._content(step.volume)
                return comparisons._compared(self.top(step.volume), body, step.path)
            case steps.LookAtVolume():
                return await self._directories()._look_at_volume(step)
            case steps.LookAtDirectory():
                return await self._directories()._look(step)
            case steps.TakeDirectory():
                await self._take_over(step)
            case backup_steps.SetAside() if step.volume in self.volumes:
                self._set_aside(step)
            case backup_steps.DiscardUnwritten():
                return self._discard(step.volume)
            case backup_steps.NoteRun():
                self.last_runs[step.volume] = max(step.number, self.last_runs.get(step.volume, 0))
            case backup_steps.MeasureBackups():
                return sum(record.size_bytes for record in step.records)
            case room_steps.MeasureFootprint():
                self._copy(step.volume)
                return Footprint(size_bytes=1, inodes=1)
            case room_steps.CheckRoom():
                return Footprint()  # a volume that is `too_large` fails as it arrives
            case room_steps.HoldRoom():
                pass
            case room_steps.MeasureDispensable():
                return 0
            case restore_steps.MeasureRoom():
                return restore_steps.VolumeRoom(room_bytes=1 << 30, is_exact=True)
            case restore_steps.MeasureRestored():
                return step.record.size_bytes
            case backup_steps.VerifyChecksums():
                return ""
            case steps.SaveKeys():
                return {}  # these programs write at once
            case steps.MakeRoom():
                pass  # these hosts have no images
            case (
                backup_steps.SetAside() | backup_steps.ExpectBackups() | restore_steps.FetchImage()
            ):
                pass
            case _:
                assert isinstance(step, backup_steps.RemoveMirror), f"no host knows {step}"
        return None

    def _remains(self, stack: str) -> Remains:
        tasks = (container.task for container in self._host.containers.values())
        return Remains(
            has_containers=any(stack_of(task.service_labels) == stack for task in tasks),
            volumes=tuple(n for n, one in self.volumes.items() if stack_of(one.labels) == stack),
        )

    def _receive(self, step: steps.ReceiveArchive, archive: bytes) -> None:
        """Unpack the files that a user loads, or with which a deployment fills a new volume."""
        reader = ArchiveReader()
        content = reader.feed(archive)
        reader.check()
        files = self._cluster.root / "copies" / self._cluster.new_id()
        with tarfile.open(fileobj=io.BytesIO(content)) as tar:
            for member in tar:
                if (data := tar.extractfile(member)) is not None:
                    self._cluster.writer(b"").put(files / member.name, data.read())
        self._staged[step.volume, step.transfer_id] = Copy(
            rows_in(files_in(files)), files, "" if self._cluster.is_user_restoring else DEPLOYER
        )

    def _discard(self, name: str) -> bool:
        if name in self.volumes and self._holds(name) in ("given", "empty"):
            self.remove(name, "removed as unwritten")
        return name not in self.volumes

    def _set_aside(self, step: backup_steps.SetAside) -> None:
        stack = stack_of(self.volumes[step.volume].labels)
        self._aside_files[step.new_name] = self._copy(step.volume).files
        self._check_unused(step.volume)
        self._ledger.set_aside(step.volume, self._host.name, step.new_name)
        self.remove(step.volume, SET_ASIDE)
        self.create(step.new_name, {ASIDE_LABEL: step.volume, NAMESPACE_LABEL: stack})

    async def _take_over(self, step: steps.TakeDirectory) -> None:
        """Let the node's own code do it, and tell the ledger what it has done."""
        name = step.volume
        before = self._disk.data.get(name, EMPTY)
        await self._directories()._take(step)
        for other in self._cluster.hosts.values():
            is_still_used = other is not self._host and other.users_of(name)
            if is_still_used and not self._ledger.holders(name):  # a late write must be set aside
                self._ledger.leave(name, other.name)
        after = rows_in(files_in(self.top(name)))
        if not before <= after:
            is_kept = step.aside in self.volumes
            self._ledger.remove(name, self._host.name, SET_ASIDE if is_kept else "replaced")
            if is_kept:
                self._disk.data[step.aside] = before
        self._disk.data[name] = after
        self._ledger.unseen_files[name] = set(files_in(self.top(name), step.labels[PATH_LABEL]))
        self._ledger.sent_files[name].clear()
        self.taken_over.add(name)
        self._ledger.adopted.add(name)
        self.marks[name] = self._cluster.new_id()

    def _directories(self) -> Directories:
        engine: Any = _Engine(self)
        return Directories(engine, engine, self._cluster.root / "stackd")

    def _transfer(self, step: steps.TransferStep, key: tuple[str, str]) -> None:
        name = step.volume
        match step:
            case steps.Create():
                if step.is_move:
                    self._check_unused(name)
                self.create(name, step.labels)
                if step.is_move:
                    self._ledger.remove(name, self._host.name, "emptied for a move")
                    self._put_files(name, None)
            case steps.Push():
                if step.is_final:
                    self._check_unused(name)
                self._send(step, self._mirrors[key] if step.is_mirrored else self._copy(name))
            case steps.PutInPlace():
                self._place(name, self._staged[key], is_move=True)
            case steps.PrepareExchange():
                self._prepare(step, key)
            case steps.SettleExchange():
                self._settle(step, key)
            case steps.Stage():
                self._receiving[step.transfer_id] = name
            case steps.KeepMirror():
                self._content(name)
            case _:
                known = steps.SendPatches | steps.ApplyPatches | steps.Clean
                assert isinstance(step, known), f"no host knows {step}"

    def _send(self, step: steps.PipedStep, copy: Copy) -> None:
        target = self._cluster.hosts[step.link.rpartition(" ")[2]].storage
        # A backup may go into another volume, which the step at the receiving end has named.
        name = target._receiving.get(step.transfer_id, step.volume)
        target._staged[name, step.transfer_id] = copy._replace(source=self._host.name)

    def _prepare(self, step: steps.PrepareExchange, key: tuple[str, str]) -> None:
        self._check_unused(step.volume)
        if step.aside in self.volumes:
            raise FailedPrecondition(f"a volume {step.aside} exists already")
        if step.source:
            copy = Copy(self._content(step.source), self._aside_files.get(step.source), "")
        else:
            copy = Copy(EMPTY, None, "") if step.is_emptied else self._staged[key]
        self._ready[key] = _Ready(step, copy, self._cluster.is_user_restoring)
        self._cluster.exchanges.prepare(step.transfer_id, step.volume, self._host.name)
        self._cluster.on_prepared(self._host.name)

    def _settle(self, step: steps.SettleExchange, key: tuple[str, str]) -> None:
        name = step.volume
        if key not in self._ready:
            return
        if step.is_decided and name in self.volumes:
            self._check_unused(name)
            self._exchange(self._ready[key])
        del self._ready[key]
        self._cluster.exchanges.settle(
            step.transfer_id, name, self._host.name, is_decided=step.is_decided
        )

    def _exchange(self, ready: _Ready) -> None:
        step = ready.step
        former = self._copy(step.volume)
        if step.aside and (former.content or step.keeps_empty):
            self.create(step.aside, step.aside_labels)
            self._disk.data[step.aside] = former.content
            self._aside_files[step.aside] = former.files
        elif former.content and ready.is_of_user:
            self._ledger.fail(FORMER_DATA, f"{step.volume} on {self._host.name}")
        with patch.object(self._cluster, "is_user_restoring", ready.is_of_user):
            self._place(step.volume, ready.copy, is_move=False)
        if step.source in self.volumes:
            self.remove(step.source, "used up by an undo")

    def damage(self, name: str) -> None:
        """Let a restore test find damage that all backups of a volume here share."""
        for key, record in self._records.items():
            if record.volume == name:
                self._records[key] = replace(record, is_damaged=True)
        self._host.report_soon()

    def _place(self, name: str, copy: Copy, *, is_move: bool) -> None:
        host = self._host.name
        self._check_unused(name)
        if self._content(name) and is_move:
            raise FailedPrecondition(f"volume {name} was replaced here meanwhile")
        if copy.source == DEPLOYER:
            self.taken_over.add(name)
            self._ledger.adopted.add(name)
        elif is_move:
            self._ledger.moved(name, copy.source, host)
        else:
            self._cluster.on_restored(name, host)
            self._cluster.on_change(name, host, copy.content)
        self._disk.data[name] = copy.content
        self._put_files(name, copy.files)
        self.marks[name] = self._cluster.new_id()
        self._host.report_soon()

    def _back_up(self, step: steps.TransferStep, key: tuple[str, str]) -> object:
        name = step.volume
        match step:
            case backup_steps.LendMirror():
                self._content(name)
            case backup_steps.Describe():
                mirror = self._mirrors[key]
                if key not in self._resting:
                    self._content(name)  # a node looks for the volume once more
                has_files = mirror.content or (mirror.files and files_in(mirror.files))
                return FrozenVolume(
                    mark=self.marks[name],
                    digest=_digest(mirror),
                    size_bytes=3 if is_ruined(mirror.content) else 1 << 20,
                    is_empty=not has_files or self._ledger.is_emptied(mirror.content),
                    last_run=None if key in self._resting else self.last_runs.get(name, 0),
                )
            case restore_steps.LendResting():
                files = self._aside_files.get(step.source)
                self._mirrors[key] = Copy(self._content(step.source), files, self._host.name)
                self._resting.add(key)
            case backup_steps.ReceiveBackup() if name in self.too_large:
                raise FailedPrecondition("No space left on device")
            case backup_steps.ReceiveBackup():
                self._cluster.on_backup(name, self._host.name)
            case backup_steps.ExamineBackup():
                return backup_steps.Damage(count=1, files=("file",), digest=step.record.digest)
            case backup_steps.SumBackup():
                return _digest(self._staged[key])
            case backup_steps.PublishBackup():
                self._backups[key] = self._staged[key]
                self._keep(key, step.record)
            case backup_steps.RenewBackup() if key in self._records:
                self._keep(key, step.record)
            case backup_steps.MarkBackup() if key in self._records:
                self._keep(key, replace(self._records[key], is_extra=step.record.is_extra))
            case backup_steps.DropBackup():
                if self._records.pop(key, None):  # an extra one is judged once more
                    self._disk.backups[key] = self._backups[key].content
                self._ledger.drop_backup(*key, self._host.name)
                self._host.report_soon()
            case backup_steps.RestoreBackup() if (name, step.record.id) in self._records:
                self._staged[key] = self._backups[name, step.record.id]
            case backup_steps.SendBackup() if (name, step.record.id) in self._records:
                self._send(step, self._backups[name, step.record.id])
            case (
                backup_steps.RenewBackup()
                | backup_steps.MarkBackup()
                | backup_steps.RestoreBackup()
                | backup_steps.SendBackup()
            ):
                raise NotFound(f"the backup of volume {name} is gone")
            case _:
                assert isinstance(step, backup_steps.CheckRestored), f"no host knows {step}"
        return None

    def _keep(self, key: tuple[str, str], record: VolumeBackup) -> None:
        """Store a backup's record. An extra one may go at any time, so it counts as removed."""
        self._records[key] = record
        self._disk.backups[key] = self._backups[key].content
        if record.is_extra:
            self._ledger.drop_backup(*key, self._host.name)
        self._host.report_soon()

    # -- the data of a volume ----------------------------------------------------------------

    def _content(self, name: str) -> Content:
        if name not in self.volumes:
            raise NotFound(f"no such volume: {name}")
        return self._disk.data.get(name, EMPTY)

    def _copy(self, name: str) -> Copy:
        content, files = self._content(name), None
        if self.is_of_path(name):
            files = self._cluster.root / "copies" / self._cluster.new_id()
            shutil.copytree(self.top(name), files)
            if source_of(self.top(name)):  # the user may have added files in place
                path = self.volumes[name].labels[PATH_LABEL]
                self._ledger.unseen_files[name].update(files_in(files, path))
        return Copy(content, files, self._host.name)

    def _put_files(self, name: str, files: Path | None) -> None:
        """Replace the files of a path's volume; a directory that it has taken over stays."""
        if not self.is_of_path(name):
            return
        new = self._cluster.root / "staged" / "_data"  # made first, so that it gets another inode
        if files is None:
            new.mkdir(parents=True)
        else:
            shutil.copytree(files, new)
        shutil.rmtree(self.top(name).parent)
        new.parent.rename(self.top(name).parent)

    def _check_unused(self, name: str) -> None:
        if self._host.users_of(name):
            raise FailedPrecondition(f"volume {name} is in use")


class _Engine:
    """What `Directories` needs of an engine, and of the node's other steps."""

    def __init__(self, storage: HostVolumes) -> None:
        self._storage = storage
        self.pauses = SimpleNamespace(check_unmounted=self._check_unmounted)

    async def info(self) -> dict[str, Any]:
        return {"DockerRootDir": str(self._storage.top("").parent)}

    async def list_volumes(self) -> list[dict[str, Any]]:
        top = self._storage.top
        return [
            {"Name": name, "Driver": "local", "Labels": one.labels, "Mountpoint": str(top(name))}
            for name, one in self._storage.volumes.items()
        ]

    async def create_volume(self, name: str, labels: Mapping[str, str]) -> None:
        self._storage.create(name, {k: v for k, v in labels.items() if k != DIRECTORY_LABEL})
        if not os.path.lexists(self._storage.top(name)):
            self._storage.top(name).mkdir(parents=True)

    async def top(self, name: str) -> Path:
        self._storage._content(name)
        return self._storage.top(name)

    async def remove(self, name: str) -> None:
        self._storage.remove(name, "removed")

    def report_change(self) -> None:
        self._storage._host.report_soon()

    async def _check_unmounted(self, name: str) -> None:
        self._storage._check_unused(name)


def _digest(copy: Copy) -> str:
    files = files_in(copy.files) if copy.files else {}
    return str(hash(copy.content)) + str(sum(map(len, files.values())))
