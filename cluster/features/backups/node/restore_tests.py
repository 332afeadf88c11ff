"""Runs restore tests of the backups on this node, as the leader orders.

A test reads every file of a backup, and then starts the service's container on clones of it. The
clones are anonymous volumes, so they are removed with the container. The container is created like
that of a task: ``--forbid`` applies to it, and it is removed as a leftover if stackd is killed.
"""

import asyncio
import contextlib
import os
import posixpath
from collections.abc import AsyncIterator, Container, Mapping
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.engine.directory_trees import remove_tree
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.executor.container import ContainerController
from cluster.executor.early_checks import check_command
from cluster.executor.hooks import last_lines
from cluster.executor.host_names.name_records import DataDirectory, Replica, choose_name
from cluster.executor.mounts.volume_fills import linked_directory, whole_target
from cluster.executor.node_parts import NodeParts
from cluster.executor.observed_container import without_secrets
from cluster.executor.payloads.template_context import TemplateContext
from cluster.features.backups.node.directories import BackupDirectories, Held
from cluster.features.backups.node.dumps import read_dump
from cluster.features.backups.node.repairs import examine
from cluster.features.backups.node.restic import Restic
from cluster.features.backups.node.stored_backup import FILES, StoredBackup
from cluster.features.backups.steps import RunRestoreTest, VerifyChecksums
from cluster.features.volumes.node.files import empty_directory, in_thread
from cluster.features.volumes.node.handlers import plain, streaming, watch_room
from cluster.model.ids import ConfigId, SecretId, ServiceId, TaskId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.messages.restore_test import (
    CLONE_LABEL,
    START_TIMEOUT_S,
    RestoreTestOrder,
    RestoreTestResult,
)
from cluster.model.services.container import Driver, Mount, VolumeOptions
from cluster.model.services.secrets_configs import ConfigSpec, SecretSpec
from cluster.model.services.service import NetworkAttachmentConfig, TaskExtensions
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.host_names import compose_name, data_mounts
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import OffsiteSnapshot
from cluster.model.volumes.volume import DUMP_FILE, VolumeBackup
from cluster.runtime.task_group import run_beside
from stack.engine_api.anonymous_volumes import KEEPS_LABEL, THROWAWAY_LABEL
from stack.engine_api.extensions import ContainerExtensions
from stack.engine_api.volume_markers import PENDING_DUMP

STEADY_S: Final = 10.0
"""A container without a health check must not fail for so long."""

_POLL_S: Final = 0.2


class _Unready(FailedPrecondition):
    """The container of a test has started on files, and was unhealthy or has exited."""


async def fetch_for_test(restic: Restic, snapshot: OffsiteSnapshot, incoming: Path) -> None:
    """Download an off-site snapshot to where an order with `fetched` finds it."""
    files = incoming / FILES
    await in_thread(files.mkdir)
    fetching = restic.fetch(snapshot, files, is_test=True)
    await run_beside(fetching, watch_room(incoming, incoming.parent.name))


class RestoreTests:
    """The restore tests of one node; `running` are the IDs of their tasks."""

    def __init__(self, node: NodeParts, directories: BackupDirectories) -> None:
        """Test the backups in `directories`, in containers like those of the tasks of `node`."""
        self._node = node
        self._engine = node.engine
        self._directories = directories
        self.running: set[TaskId] = set()
        self.actions = (
            plain(VerifyChecksums, self._verify),
            streaming(RunRestoreTest, lambda _, data, _send: self._receive_and_run(data)),
        )

    async def _verify(self, step: VerifyChecksums) -> str:
        """Return what is damaged in a backup of a volume, "" if nothing is."""
        generations = {step.volume: step.record.generation}
        [backup] = (
            await _backups_at(self._directories, generations, step.record.taken_at)
        ).values()
        try:
            return (await examine(self._directories, step.volume, backup.id)).summary
        except NotFound:
            raise Unavailable(f"it has no backup of {step.volume} any more") from None
        except OSError as error:
            return f"a file that cannot be read ({error.strerror})"

    async def _receive_and_run(self, received: AsyncIterator[bytes]) -> RestoreTestResult:
        data = b"".join([part async for part in received])
        return await self.run_test(msgspec.msgpack.decode(data, type=RestoreTestOrder))

    async def run_test(self, order: RestoreTestOrder) -> RestoreTestResult:
        """Start the container of a `RestoreTestOrder` on clones of the backups, and remove it.

        Raises:
            Unavailable: nothing is known about the backups; try again.
        """
        task = _isolated(order.task, await self._host_name(order))
        node = replace(self._node, source=_OrderSource(order))
        controller = ContainerController(task, node, lambda: None)
        self.running.add(task.id)
        try:
            await controller.examine()
            await controller.prepare()
            return await self._start_and_restore(order, controller)
        except Unavailable:
            raise
        except ClusterError as error:
            contents = (secret.data for secret in order.secrets.values())
            text = without_secrets(str(error), task.spec.container.env, contents)
            return RestoreTestResult(error=text, is_unready=isinstance(error, _Unready))
        finally:
            try:
                with contextlib.suppress(ClusterError):  # the agent removes it later, as a leftover
                    await controller.remove()
            finally:  # only now, or its log would be kept like that of the service
                self.running.discard(task.id)
            controller.close()

    async def _host_name(self, order: RestoreTestOrder) -> str:
        """Return the host name that the replica would have after a real restore."""
        task = order.task
        node = await self._node.describe()
        fill = TemplateContext(task, node).fill
        if task.naming is None:
            return fill(task.spec.container.hostname, "hostname") or task.id
        targets = {fill(mount.source, "source"): mount.target for mount in data_mounts(task.spec)}
        async with _held_for(self._directories, order) as tested:
            directories = [
                DataDirectory(
                    stored.directory,
                    volume,
                    targets[volume],
                    await in_thread(stored.top_attributes),
                )
                for volume, (_, stored) in tested.items()
                if volume in targets
            ]
            return await in_thread(choose_name, Replica(task, node.hostname), directories)

    async def _start_and_restore(
        self, order: RestoreTestOrder, controller: ContainerController
    ) -> RestoreTestResult:
        """Start a prepared container on the backups, and give it the dumps among them."""
        name = controller.task.container_name
        async with contextlib.AsyncExitStack() as opened:
            dumps = await self._load_backups(order, opened)
            await controller.start()
            try:
                has_check = await self._wait_ready(controller, may_recover=order.may_recover)
            except FailedPrecondition as error:
                if dumps:
                    raise
                raise _Unready(error.text) from error
            for volume, dump in dumps.items():
                if not order.restore.get(volume):
                    raise FailedPrecondition(
                        f"the backup of {volume} is a dump, but x-stack.restore is not set"
                    )
                code, output = await read_dump(self._engine, name, order.restore[volume], dump)
                if code:
                    raise FailedPrecondition(f"restore exited with {code}: {output or 'no output'}")
        if dumps and has_check:  # it was healthy without the data
            code, output = await controller.run_hook(
                check_command(await self._engine.inspect(name))
            )
            if code:
                raise FailedPrecondition(f"its health check failed after the restore: {output}")
        return RestoreTestResult(reached="healthy" if has_check else "started")

    async def _load_backups(
        self, order: RestoreTestOrder, opened: contextlib.AsyncExitStack
    ) -> dict[str, BinaryIO]:
        """Clone the backups of files into the container's volumes; return the dumps by volume.

        The dumps stay open as long as `opened`, so a backup run may replace them meanwhile.
        """
        dumps: dict[str, BinaryIO] = {}
        sources = {}
        async with _held_for(self._directories, order) as tested:
            for volume, (backup, stored) in tested.items():
                if backup.is_dump:
                    dumps[volume] = opened.enter_context(_within(stored.tree, DUMP_FILE).open("rb"))
                else:
                    sources[volume] = stored
            size_bytes = sum(held.record.size_bytes for held in tested.values())
            await self._directories.make_room_for_clone(size_bytes, await self._directories.top())
            await self._clone(order.task, sources, dumps)
        return dumps

    async def _clone(
        self, task: Task, sources: Mapping[str, StoredBackup], dumps: Container[str]
    ) -> None:
        """Fill the anonymous volumes that stand where the service has these volumes."""
        fill = TemplateContext(task, await self._node.describe()).fill
        made = (await self._engine.inspect(task.container_name))["Mounts"]
        roots = {
            point["Destination"].strip("/"): Path(point["Source"])
            for point in made
            if point.get("Name")
        }
        for mount in mounts_of(task.spec):
            name = fill(mount.source, "source")
            target = fill(mount.target, "target")
            if mount.type != "volume" or not (name in sources or name in dumps):
                continue
            linked = roots.get(linked_directory(task, target).strip("/"))
            whole = linked or roots.get(whole_target(target).strip("/"))
            root = whole or roots.get(posixpath.normpath(target).strip("/"))
            if root is None:
                raise FailedPrecondition(f"the engine has made no volume at {mount.target}")
            if name in dumps:  # as in a real restore, it gets no files of the project
                root.with_name(PENDING_DUMP).mkdir()
                (root.with_name(PENDING_DUMP) / DUMP_FILE).touch()
                continue
            await in_thread(empty_directory, root)  # of the image's files
            subpath = mount.volume_options.subpath if mount.volume_options and not whole else ""
            await sources[name].clone(root)
            if subpath:
                await in_thread(_keep_only, root, subpath)

    async def _wait_ready(self, controller: ContainerController, *, may_recover: bool) -> bool:
        """Wait until the container is healthy, or steady; return whether it has a health check."""
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        seen = controller.container
        while seen is not None and seen.phase == "running":
            waited_s = loop.time() - began_s
            if seen.health == "healthy" or (seen.health == "none" and waited_s >= STEADY_S):
                return seen.health == "healthy"
            has_failed = seen.health == "unhealthy" and not may_recover
            if has_failed or waited_s >= START_TIMEOUT_S:
                output = await controller.check_output()
                raise FailedPrecondition(f"it was not healthy after {waited_s:.0f} s: {output}")
            await asyncio.sleep(_POLL_S)
            seen = controller.container
        if seen is None or seen.exit_code is None:
            raise Unavailable("its container was removed")
        if seen.exit_code == 0 and seen.health == "none":  # a job
            return False
        output = seen.cause or await last_lines(self._engine, controller.task)
        raise FailedPrecondition(f"it exited with {seen.exit_code}: {output}")


class _OrderSource(NamedTuple):
    """The `TaskSource` of a restore test: only what has come with its order."""

    order: RestoreTestOrder

    def secret(self, secret_id: SecretId, name: str) -> SecretSpec:  # noqa: ARG002
        return self.order.secrets[secret_id]

    def config(self, config_id: ConfigId, name: str) -> ConfigSpec:  # noqa: ARG002
        return self.order.configs[config_id]

    def created_at(self, file_id: SecretId | ConfigId) -> Timestamp:  # noqa: ARG002
        return Timestamp(0)

    def registry_auth(self, service_id: ServiceId) -> RegistryAuth | None:  # noqa: ARG002
        return self.order.auth


def _isolated(task: Task, hostname: str) -> Task:
    """Return a task that reaches neither a network, nor the node, nor data of its service."""
    container = task.spec.container
    extensions = extensions_of(task.spec)
    filled = {fill.volume for fill in extensions.container.volume_fills}
    # Without a network, the container's own names must still resolve.
    own_names = {alias for network in task.spec.networks for alias in network.aliases}
    own_names.update((task.service_name, hostname))
    if stack_of(task.service_labels):
        own_names.add(compose_name(task))
    container = replace(
        container,
        labels=None,  # proxies and other tools would act on them
        hostname=hostname,
        hosts=(f"127.0.0.1 {' '.join(sorted(own_names))}", *container.hosts),
        mounts=tuple(filter(None, (_mount_for_test(mount, filled) for mount in container.mounts))),
    )
    kept = {name: getattr(extensions.container, name) for name in _KEPT_SETTINGS}
    spec = replace(
        task.spec,
        container_spec=container,
        networks=(NetworkAttachmentConfig(target="none"),),
        log_driver=Driver(name="json-file", options={"max-size": "1m", "max-file": "2"}),
        extensions=TaskExtensions(
            container=ContainerExtensions(**kept), pull_policy=extensions.pull_policy
        ),
    )
    labels = {key: value for key, value in task.service_labels.items() if key != KEEPS_LABEL}
    labels[THROWAWAY_LABEL] = "true"
    return replace(
        task, spec=spec, service_labels=labels, endpoint_spec=None, networks=(), steps=()
    )


_KEPT_SETTINGS: Final = (
    "domainname",
    "memswap_limit",
    "project_files",
    "runtime",
    "security_opt",
    "shm_size",
    "volume_fills",
)


def _mount_for_test(mount: Mount, filled: Container[str]) -> Mount | None:
    """Return the mount that a test gets in place of a service's, or None if it gets none.

    A volume becomes an anonymous one. Of the node's paths only single files stay, read-only.
    `filled` are the volumes that get files of the project.
    """
    if mount.type == "volume":
        own = mount.volume_options or VolumeOptions()
        options = VolumeOptions(no_copy=own.no_copy)
        if mount.source in filled:
            options = replace(options, subpath=own.subpath, labels={CLONE_LABEL: mount.source})
        return Mount(target=mount.target, volume_options=options)
    if mount.type == "bind":
        return replace(mount, read_only=True) if Path(mount.source).is_file() else None
    return mount


@contextlib.asynccontextmanager
async def _held_for(
    directories: BackupDirectories, order: RestoreTestOrder
) -> AsyncIterator[dict[str, Held]]:
    """Hold the backups that an order is about, by volume."""
    if order.fetched:
        yield {
            one.volume: Held(one, StoredBackup(await directories.incoming(one.volume, one.id)))
            for one in order.fetched
        }
        return
    chosen = await _backups_at(directories, order.generations, order.taken_at)
    async with contextlib.AsyncExitStack() as holds:
        held = {}
        for volume, backup in sorted(chosen.items()):  # so two never wait for each other
            try:
                held[volume] = await holds.enter_async_context(directories.held(volume, backup.id))
            except NotFound:
                raise Unavailable(f"it has no backup of {volume} any more") from None
        yield held


async def _backups_at(
    directories: BackupDirectories, generations: Mapping[str, int], at: Timestamp
) -> dict[str, VolumeBackup]:
    """Return a backup of each volume that shows it at the moment `at`; for 0, the newest moment.

    `generations` identifies the data of each volume, so that backups of replaced data are ignored.
    """
    listed = await directories.list()
    kept = [backup for backup in listed if generations.get(backup.volume) == backup.generation]
    moments = [at] if at else sorted({backup.taken_at for backup in kept}, reverse=True)
    for moment in moments:
        shown = {backup.volume: backup for backup in kept if backup.shows(moment)}
        if len(shown) == len(generations):
            return shown
    raise Unavailable(f"it has no backup of {', '.join(generations)} any more")


def _keep_only(clone: Path, subpath: str) -> None:
    """Put a directory of a clone in the place of the whole clone."""
    part = _within(clone, subpath)
    if not part.is_dir():
        raise FailedPrecondition(f"{subpath} is no directory in the backup")
    if part != clone.resolve():
        kept = part.rename(clone.with_name("subpath"))  # it goes with the anonymous volume
        remove_tree(clone)
        kept.rename(clone)


def _within(files: Path, name: str) -> Path:
    """Return a path in a backup, and refuse one that is missing or leads out of the backup.

    The links in a backup were made by a container, and may lead anywhere.
    """
    path = Path(os.path.realpath(files / name.replace("\0", "")))  # `resolve` raises in a loop
    if not path.is_relative_to(files.resolve()) or not path.exists():
        raise FailedPrecondition(f"the backup does not have {name}")
    return path
