"""Brings a project's files to a container of `data_simulation`, and judges what that changes.

The node's real code delivers. The judge only compares the volume's files before and after.
"""

from typing import TYPE_CHECKING

from cluster.engine.volume_directory import source_of
from cluster.executor.fills import path_volume
from cluster.executor.fills.fill_record import Stamp
from cluster.executor.fills.fill_rules import Delivery
from cluster.model.ids import SecretId
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.store.state import ClusterState
from stack.engine_api.extensions import VolumeFill
from stack.engine_api.host_paths import is_within
from stack.engine_api.project_files import TARGETS, Archive, unpack_archive
from tests.simulation.data_compose_file import PROJECT
from tests.simulation.data_containers import Container
from tests.simulation.data_ledger import FOREIGN_FILE, OVERWRITTEN
from tests.simulation.data_programs import Files, files_in, foreign, overwritten, rows_in

if TYPE_CHECKING:
    from tests.simulation.data_cluster import DataCluster
    from tests.simulation.data_volumes import HostVolumes


def archives_of(task: Task, state: ClusterState) -> dict[str, Archive]:
    """Return the archives that a node is sent with a task, by their targets."""
    archives = {}
    for one in task.spec.container.secrets:
        secret = state.secret(SecretId(one.secret_id))
        if secret is not None and one.file is not None and one.file.name.startswith(TARGETS):
            archives[one.file.name] = unpack_archive(secret.spec.data)
    return archives


def sent_files(container: Container, path: str) -> dict[str, bytes]:
    """Return the files of a read-only path that a container has, by their paths in the project."""
    files = {}
    for mount in extensions_of(container.task.spec).container.project_files:
        for entry in container.archives[mount.archive].entries:
            if entry.top == mount.path and entry.kind == "file":
                inside = f"{mount.target}/{entry.path.removeprefix(mount.subpath)}".rstrip("/")
                files[inside.removeprefix(f"{PROJECT}/")] = entry.content
    return {name: text for name, text in files.items() if is_within(f"/{name}", f"/{path}")}


def deliver(cluster: DataCluster, storage: HostVolumes, container: Container) -> None:
    """Make the volumes of a container's paths ready for its start."""
    for fill in extensions_of(container.task.spec).container.volume_fills:
        top = storage.top(fill.volume)
        before = files_in(top)
        if source_of(top):  # the user may have added files in place
            cluster.ledger.unseen_files[fill.volume].update(files_in(top, fill.path))
        supply = _supply(container, fill, cluster.clock.now())
        plan = path_volume.PathVolume(top).make_ready(supply, _uses(container, fill))
        after = files_in(top)
        for name in after:
            if before.get(name) != after[name]:
                cluster.writer(b"").stamp(top / name)
        sent = (f"{one.top}/{one.path}".rstrip("/") for one in supply.delivery.archive.entries)
        cluster.ledger.sent_files[fill.volume].update(sent)
        if plan.withheld:
            cluster.seen["deliveries withheld"] += 1
            container.has_warning = True
        _judge(cluster, container, fill.volume, before, after)
        storage.look_soon(fill.volume)


def _supply(container: Container, fill: VolumeFill, now: int) -> path_volume.Supply:
    task = container.task
    stamp = Stamp("cluster", task.spec_version, task.meta.version, task.meta.created_at)
    archive = container.archives[fill.archive] if fill.archive else Archive()
    return path_volume.Supply(Delivery(archive, fill.path, stamp, now))


def _uses(container: Container, fill: VolumeFill) -> list[path_volume.Use]:
    """Return the mounts of a volume, with the mount points that the engine would create."""
    targets = [one.mount.target for one in container.mounts]
    uses = []
    for mount in (one.mount for one in container.mounts if one.mount.source == fill.volume):
        outer = f"{mount.target}/"
        points = tuple(one.removeprefix(outer) for one in targets if one.startswith(outer))
        subpath = mount.volume_options.subpath if mount.volume_options else ""
        uses.append(path_volume.Use(subpath, writes=not mount.read_only, mount_points=points))
    return uses


def _judge(
    cluster: DataCluster, container: Container, volume: str, before: Files, after: Files
) -> None:
    ledger = cluster.ledger
    lost = set(overwritten(before, after))
    beside = set(foreign(before, after))
    if (lost or beside) and ledger.may_overwrite[volume]:
        ledger.may_overwrite[volume] -= 1
        host = next(use.host for use in container.uses if use.name == volume)
        ledger.discard(volume, host, rows_in(before) - rows_in(after))
        cluster.seen["deliveries that overwrite"] += 1
        return
    start = f"the start of {container.name}"
    for name in sorted(lost):
        ledger.fail(OVERWRITTEN, f"{start} changes {name} in {volume}")
    for name in sorted(beside):
        ledger.fail(FOREIGN_FILE, f"{start} changes {name} in {volume}")
