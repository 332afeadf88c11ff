"""Keeps a directory that a volume has taken over as its data, or else marks it as outdated.

`directory_steps` defines the two steps. `directory_exchange` and
`cluster.engine.outdated_directories` touch the files. A node that forbids host-binds has neither
step, so it never changes such a directory.
"""

import contextlib
from functools import partial
from pathlib import Path

from cluster.engine import outdated_directories
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_of_aside
from cluster.errors import ClusterError, FailedPrecondition
from cluster.features.volumes.directory_steps import (
    UNCHANGED,
    KeepDirectory,
    LeaveDirectory,
    is_whole_project,
)
from cluster.features.volumes.node import directory_exchange, project_sources
from cluster.features.volumes.node.confinement import check_mounts
from cluster.features.volumes.node.exchange_files import staged_note_order
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.node.steps import VolumeSteps
from stack.engine_api.volume_markers import OUTDATED_NOTE


class HostDirectories:
    """The steps of one node. Each returns what follows the directory's name in a line."""

    def __init__(self, volumes: VolumeSteps, engine: Engine) -> None:
        """Register with `volumes`."""
        self._volumes = volumes
        self._engine = engine
        volumes.handle(plain(KeepDirectory, self._keep), plain(LeaveDirectory, self._leave))

    async def _keep(self, step: KeepDirectory) -> str:
        top = await self._volumes.top(step.volume)
        staged = await self._volumes.staged(step)
        if not await in_thread(top.is_symlink):  # a single file
            return UNCHANGED
        aside = None
        if step.source:
            aside = await in_thread(data_of_aside, await self._volumes.root(step.source))
        obstacle = await self._why_needed(step.volume, top)
        return await self._volumes.change(step.volume, partial(_keep, top, staged, aside, obstacle))

    async def _leave(self, step: LeaveDirectory) -> str:
        await self._volumes.pauses.check_unmounted(step.volume)
        top = await self._volumes.top(step.volume)
        if not await in_thread(top.is_symlink):
            return UNCHANGED
        directory = await in_thread(top.readlink)
        user = step.user or await self._container_in(await in_thread(top.resolve))
        obstacle = f"{user} mounts it" if user else await self._why_needed(step.volume, top)
        obstacle = obstacle or await in_thread(project_sources.why_source, directory)
        line = await self._volumes.change(step.volume, partial(_leave, top, obstacle))
        self._volumes.report_change()
        return line

    async def _why_needed(self, name: str, top: Path) -> str:
        """Return why the next deployment needs the directory's present files; "" if it does not."""
        if is_whole_project((await self._engine.volume(name)).get("Labels") or {}):
            return "it holds the project itself"
        return await in_thread(lambda: project_sources.why_read(top.readlink()))

    async def _container_in(self, directory: Path) -> str:
        """Name a running container with a bind mount at or below a directory; "" for none."""
        filters = {"status": ["running", "paused", "restarting"]}
        for container in await self._engine.list_containers(filters):
            binds = (one for one in container.get("Mounts") or () if one.get("Type") == "bind")
            for mount in binds:
                if (await in_thread(Path(mount["Source"]).resolve)).is_relative_to(directory):
                    return f"container {container['Names'][0].lstrip('/')}"
        return ""


def _keep(top: Path, staged: Path, aside: Path | None, obstacle: str) -> str:
    try:
        if obstacle:
            raise FailedPrecondition(obstacle)
        if aside is not None and aside.is_symlink():
            raise FailedPrecondition(f"the data returns to {aside.readlink()}")
        is_copied = directory_exchange.make_holder(top, staged, aside)
    except (ClusterError, OSError) as error:
        directory_exchange.remove_holder(directory_exchange.staged_holder(staged))
        staged_note_order(staged).touch()
        return f"keeps its files and will be outdated, as {_reason(error)}"
    if is_copied:
        return "gets the data, which has to be copied to its disk while the services are stopped"
    return "gets the data, and stays in use"


def _leave(top: Path, obstacle: str) -> str:
    if not outdated_directories.is_put_away(top):
        try:
            if obstacle:
                raise FailedPrecondition(obstacle)
            check_mounts(top)
            outdated_directories.write_note(top)
            outdated_directories.put_away(top)
        except (ClusterError, OSError) as error:
            with contextlib.suppress(ClusterError, OSError):
                outdated_directories.bring_back(top)
                outdated_directories.write_note(top)
                return f"is outdated (see {OUTDATED_NOTE}); its files stay, as {_reason(error)}"
            return f"is outdated, and is not marked so, as {_reason(error)}"
    return f"is outdated: its files are set aside in {top.readlink()}"


def _reason(error: ClusterError | OSError) -> str:
    if isinstance(error, ClusterError):
        return error.text
    return f"it cannot be changed ({error.strerror})"
