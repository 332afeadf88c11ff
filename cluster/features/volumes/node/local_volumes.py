"""Finds the directories of the local engine's volumes, and removes volumes, for `steps`.

A volume that has *taken over* a directory of the host has a link to it in place of its data.
"""

import asyncio
import contextlib
from pathlib import Path
from typing import Any, Final

from cluster.engine import volume_directory
from cluster.engine.aside_volumes import keeps_asides
from cluster.engine.directory_trees import remove_tree
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory, data_of_aside
from cluster.errors import FailedPrecondition, NotFound
from cluster.features.volumes import steps
from cluster.features.volumes.node.directory_exchange import remove_holder
from cluster.features.volumes.node.files import (
    in_thread,
)
from cluster.model.volumes.volume import is_own
from stack.engine_api.volume_markers import HOLDER_SUFFIX
from stack.engine_api.well_known import TASK_ID_LABEL

RETRY_S: Final = 1.0
REMOVAL_TRIES: Final = 10


class LocalVolumes:
    """The volumes of one engine."""

    def __init__(self, engine: Engine) -> None:
        """Use `engine`, which the caller opens."""
        self._engine = engine

    async def root(self, name: str) -> Path:
        """Return the directory with a volume's files, to read them.

        Raises:
            FailedPrecondition: as for `top`, or the directory that it has taken over is gone.
        """
        top = await self.top(name)
        await in_thread(volume_directory.check_directory, top)
        return top

    async def top(self, name: str) -> Path:
        """Return the place of a volume's data, which may be a link to a directory of the host.

        Raises:
            FailedPrecondition: the volume has a driver or device.
        """
        volume = await self._engine.volume(name)
        if not has_files(volume):
            raise FailedPrecondition(
                f"volume {name} has a driver or device of its own: its data is not in the engine's"
                " directory"
            )
        return data_directory(volume)

    async def remove(self, volume: str) -> None:
        """Remove a volume, and the containers of tasks that mount it and do not run.

        A directory that the volume has taken over stays as it is.
        """
        filters = {"volume": [volume], "label": [TASK_ID_LABEL]}
        for container in await self._engine.list_containers(filters):
            if any(mount.get("Name") == volume for mount in container.get("Mounts") or ()):
                with contextlib.suppress(NotFound):
                    await self._remove_unless_running(str(container["Id"]))
        inspected = await self._engine.volume(volume)
        if not has_files(inspected):
            await self._engine.remove_volume(volume)
            return
        top = data_directory(inspected)
        if await in_thread(keeps_asides, top):
            raise FailedPrecondition(
                f"the disk of volume {volume} also has data that was set aside from it",
                "first remove those volumes, which `stack volume ls` shows",
            )
        data = await in_thread(data_of_aside, top)
        try:
            await in_thread(volume_directory.detach, top)
            await self._engine.remove_volume(volume)
        finally:
            await in_thread(volume_directory.attach_again, top)
        if data != top:
            await in_thread(remove_tree, data.parent)

    async def _remove_unless_running(self, container: str) -> None:
        for _ in range(REMOVAL_TRIES):  # the agent may be removing it, too
            # The list of containers is wrong after a full disk.
            state = (await self._engine.inspect(container))["State"]["Status"]
            if state not in ("created", "exited", "dead", "removing"):
                return
            remove = self._engine.remove_ended if state == "created" else self._engine.remove
            with contextlib.suppress(FailedPrecondition):
                await remove(container)
                return
            await asyncio.sleep(RETRY_S)


def has_files(volume: dict[str, Any]) -> bool:
    """Whether a volume's data is in the engine's directory, not behind a driver or device."""
    return is_own(str(volume.get("Driver")), volume.get("Options"))


def beside(root: Path, prefix: str, step: steps.TransferStep | steps.Digest) -> Path:
    """Return a directory that a step's transfer has beside the volume's data."""
    return root.parent / f"{prefix}{Path(step.transfer_id).name}"


def remove_left(root: Path, prefix: str) -> None:
    """Remove what lost leaders and earlier processes have left beside a volume."""
    for holder in root.parent.glob(f"{prefix}*{HOLDER_SUFFIX}"):
        remove_holder(holder)
    for left in root.parent.glob(f"{prefix}*"):
        remove_tree(left)
