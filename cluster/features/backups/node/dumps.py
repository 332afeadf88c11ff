"""Fills an empty volume from a dump, with the `restore` command in the container of its service.

The dump waits in a directory beside the volume's data. Its service restores it when the server in
the container is ready, and the task counts as running only after that. Other services wait. A
restore that has failed is never continued: before the next task starts, the volume and the
anonymous volumes below its mount are emptied again.
"""

import stat
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from cluster.engine.directory_trees import remove_tree, write_out
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.executor.hooks import exec_payload, shown_lines
from cluster.features.backups.node.server_start import wait_for_server
from cluster.features.backups.rules.anonymous import mount_above
from cluster.features.volumes.node import files
from cluster.features.volumes.node.pending_dumps import staged_dump
from cluster.locality.policies import policies_of
from cluster.model.tasks.hooks import HookResult
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import mounts_of, volumes_of
from cluster.model.volumes.volume import DUMP_FILE
from stack.engine_api.anonymous_volumes import TARGET_LABEL, anonymous_name
from stack.engine_api.extensions import Hook
from stack.engine_api.host_paths import normal_path
from stack.engine_api.volume_markers import PENDING_DUMP

_SERVICE: Final = "service"  # the file beside a dump that names the service to restore it
_BEGUN: Final = "begun"  # the file beside a dump that shows that a restore has begun
_NOT_STARTED: Final = (126, 127)  # the exit codes of a command that is not executable or not found


class _PendingDump(NamedTuple):
    """A volume that is still to be restored, its data directory, and the directory of its dump."""

    name: str
    root: Path
    directory: Path


def check_dump(directory: Path) -> None:
    """Check a dump from another node: this process will open it, and write beside it.

    Raises:
        FailedPrecondition: the directory has something else, such as a link.
    """
    file = directory / DUMP_FILE
    if list(directory.iterdir()) != [file] or not stat.S_ISREG(file.lstat().st_mode):
        raise FailedPrecondition("invalid dump, expected a single regular file: check its node")


def stage_dump(staged: Path, service: str) -> None:
    """Take the dump out of a received directory; `service` is to restore it, "" for any."""
    check_dump(staged)
    directory = staged.rename(staged_dump(staged))
    (directory / _SERVICE).write_text(service)
    directory.chmod(0o700)
    staged.mkdir()
    staged.chmod(0o755)  # as the engine makes it


async def prepare_restore(engine: Engine, task: Task) -> None:
    """Check that a task may have a container, and empty the volumes that its dumps will fill.

    A volume is emptied if an earlier restore into it has failed. The anonymous volumes below its
    mount are always emptied.

    Raises:
        Unavailable: it must wait.
        FailedPrecondition: it cannot restore the dump.
    """
    commands = {name: policy.restore for name, policy in policies_of(task)}
    async for name, root, directory in _pending_dumps(engine, task):
        if task.one_off:
            raise FailedPrecondition(f"volume {name} is still a dump: start its service first")
        if (service := (directory / _SERVICE).read_text()) not in ("", task.service_name):
            raise Unavailable(
                f"waiting: {service} has not restored volume {name} from its dump yet"
            )
        if not commands.get(name):
            raise FailedPrecondition(
                f"volume {name} is a dump: give it dump and restore in x-stack"
            )
        if (directory / _BEGUN).exists():
            await _check_unused(engine, name)
            await files.in_thread(_undo_restore, root, directory)
        await _empty_below(engine, task, name)


async def has_dump(engine: Engine, task: Task) -> bool:
    """Whether a volume of a task is still to be restored."""
    return bool([dump async for dump in _pending_dumps(engine, task)])


async def restore(engine: Engine, task: Task, container_id: str) -> HookResult:
    """Restore the dumps that wait for a task; return the result of the first command that fails.

    Raises:
        FailedPrecondition: a restore was interrupted.
    """
    commands = {name: policy.restore for name, policy in policies_of(task)}
    async for name, root, directory in _pending_dumps(engine, task):
        if (directory / _BEGUN).exists():
            raise FailedPrecondition("it was interrupted, and the next task starts over")
        (directory / _BEGUN).touch()
        await files.in_thread(write_out, directory)
        with (directory / DUMP_FILE).open("rb") as dump:
            code, shown = await read_dump(engine, container_id, commands[name], dump)
        if code:
            return code, shown
        await files.in_thread(_finish_restore, root, directory)
    return 0, ""


async def read_dump(
    engine: Engine, container: str, command: tuple[str, ...], dump: BinaryIO
) -> HookResult:
    """Give a dump to the `restore` command, once the server in the container is ready."""
    await wait_for_server(engine, container)
    payload = exec_payload(Hook(command=command))
    code, output = await engine.execute(container, payload, files.chunks_of(dump))
    return code, why_failed(command, code, output)


def why_failed(command: Sequence[str], code: int, output: bytes) -> str:
    """Return what a `dump` or `restore` command has printed, or that it could not be started.

    The engine reports a failed start on the standard output. For a `dump` that goes into the dump
    file, so it is missing from `output`.
    """
    shown = shown_lines(output)
    if code in _NOT_STARTED and not shown:
        return f"{command[0]} cannot be run in the container: check that the image has it"
    return shown


async def _pending_dumps(engine: Engine, task: Task) -> AsyncIterator[_PendingDump]:
    """Yield the volumes of a task that are still dumps."""
    for volume in volumes_of(task):
        try:
            found = await engine.volume(volume.name)
        except NotFound:
            continue
        if not found.get("Mountpoint"):  # another driver has it
            continue
        root = data_directory(found)
        directory = root.with_name(PENDING_DUMP)
        if (directory / DUMP_FILE).exists():
            yield _PendingDump(volume.name, root, directory)


async def _empty_below(engine: Engine, task: Task, name: str) -> None:
    """Empty a task's anonymous volumes below the mount of `name`, whose dump has their data."""
    for volume in await engine.list_volumes():
        labels = volume.get("Labels") or {}
        target = labels.get(TARGET_LABEL, "")
        if not target or volume["Name"] != anonymous_name(task.service_name, task.slot, target):
            continue
        if _lies_in(task, target, name):
            await _check_unused(engine, volume["Name"])
            await files.in_thread(files.empty_directory, data_directory(volume))


def _lies_in(task: Task, target: str, name: str) -> bool:
    """Whether the nearest mount above the anonymous volume at `target` is of the volume `name`."""
    named = [mount for mount in mounts_of(task.spec) if mount.source]
    if any(normal_path(mount.target) == normal_path(target) for mount in named):
        return False  # another mount has taken the place of the anonymous volume
    above = mount_above(named, target)
    return above is not None and any(volume.name == name for volume in volumes_of(task, above))


async def _check_unused(engine: Engine, name: str) -> None:
    if await engine.list_containers({"volume": [name], "status": ["running", "paused"]}):
        raise Unavailable(f"waiting: a container uses volume {name}, which is to be emptied")


def _undo_restore(root: Path, directory: Path) -> None:
    files.empty_directory(root)
    write_out(root)
    (directory / _BEGUN).unlink()


def _finish_restore(root: Path, directory: Path) -> None:
    """Remove a dump that was restored, but only after the restored data is on the disk."""
    write_out(root)
    (directory / DUMP_FILE).unlink()
    remove_tree(directory)
    write_out(root)
