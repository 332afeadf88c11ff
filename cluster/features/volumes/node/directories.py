"""Makes a directory or file of this host the data of a volume, when the leader orders it.

`cluster.engine.volume_directory` says how a volume refers to it. The volume itself is never removed
and made anew: a task could start in between, and would find it empty.

A volume's `top` is the place of its data in the engine's directory. After a take-over, a link to
the host's directory is there. Data that the volume had before is *set aside*: it moves to a volume
with another name. `steps.Holding` names what a volume may contain.
"""

import asyncio
import contextlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from cluster.engine import outdated_directories, volume_directory
from cluster.engine.aside_volumes import create_aside, set_aside
from cluster.engine.directory_trees import exchange, remove_tree, write_out
from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory, source_of
from cluster.errors import RUN_AGAIN, FailedPrecondition, NotFound
from cluster.executor.fills import volume_files
from cluster.features.volumes import steps
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.handlers import Action, plain
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.stack import stack_of
from cluster.model.volumes.volume import DUMP_FILE, is_own
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from stack.engine_api.host_paths import DIRECTORY_LABEL, is_within, may_hold_data, overlap
from stack.engine_api.volume_markers import OUTDATED_FILES, PENDING_DUMP, STAGED_PREFIX

_REPLACED: Final = f"{STAGED_PREFIX}directory"
"""A temporary name beside the data. Its prefix has leftovers removed like those of a transfer."""


class Directories:
    """The steps by which one node takes over directories."""

    def __init__(self, volumes: VolumeSteps, engine: Engine, state_dir: Path) -> None:
        """Work on the volumes of `engine`; no volume may reach into stackd's `state_dir`."""
        self._volumes = volumes
        self._engine = engine
        self._state_dir = state_dir
        self._taking = asyncio.Lock()

    @property
    def looking(self) -> Action:
        """The action that every node has: it tells nothing of the host's files."""
        return plain(steps.LookAtVolume, self._look_at_volume)

    @property
    def taking(self) -> tuple[Action, ...]:
        """The actions of a node that allows bind mounts."""
        return plain(steps.LookAtDirectory, self._look), plain(steps.TakeDirectory, self._take)

    async def _look_at_volume(self, step: steps.LookAtVolume) -> steps.Seen:
        try:
            top = await self._volumes.top(step.volume)
        except NotFound:
            return steps.Seen(holding="nothing")
        return steps.Seen(holding=await in_thread(_holding, top))

    async def _look(self, step: steps.DirectoryStep) -> steps.Seen:
        listed = await self._engine.list_volumes()
        own_directories = [(await self._engine.info())["DockerRootDir"], str(self._state_dir)]
        await in_thread(_check_source, step, own_directories, listed)
        if all(one["Name"] != step.volume for one in listed):
            return steps.Seen(holding="nothing")
        top = await self._volumes.top(step.volume)
        return steps.Seen(holding=await in_thread(_holding_for, top, step.directory))

    async def _take(self, step: steps.TakeDirectory) -> None:
        """Make the directory or file the volume's data, and set former data aside or drop it."""
        async with self._taking:
            holding = (await self._look(step)).holding
            if holding == "data" and not step.aside:
                raise FailedPrecondition(f"volume {step.volume} has got data meanwhile", RUN_AGAIN)
            if holding != "same":
                await self._volumes.pauses.check_unmounted(step.volume)
            await self._remove_former_links(step)
            labels = {**step.labels, DIRECTORY_LABEL: step.directory}
            await self._engine.create_volume(step.volume, labels)
            top = await self._volumes.top(step.volume)
            if holding == "same":
                await in_thread(_refresh, top, step)
            elif holding == "data":
                stack = stack_of(step.labels)
                aside = await create_aside(
                    self._engine, step.aside, former=step.volume, stack=stack
                )
                await in_thread(_set_aside, top, aside, step)
            else:
                await in_thread(_replace, top, step)
            await in_thread(outdated_directories.bring_back, top)
            self._volumes.report_change()

    async def _remove_former_links(self, step: steps.TakeDirectory) -> None:
        """Remove volumes that were set aside with this very directory, which is in use again."""
        for one in await self._engine.list_volumes():
            former = (one.get("Labels") or {}).get(ASIDE_LABEL)
            if former is None:
                continue
            source = await in_thread(source_of, data_directory(one))
            # Containers could redirect a link that leads to outdated files within the directory.
            is_inside = Path(source).name == OUTDATED_FILES and is_within(source, step.directory)
            if is_inside or (former == step.volume and source == step.directory):
                with contextlib.suppress(FailedPrecondition):  # a container of the user mounts it
                    await self._volumes.remove(one["Name"])


def _check_source(
    step: steps.DirectoryStep,
    own_directories: list[str],
    volumes: list[dict[str, Any]],
) -> None:
    """Check that the directory or file exists, and that a volume may take it over.

    With its links resolved, it must not overlap files of the host, the daemons or another volume.
    """
    source = Path(step.directory)
    real = os.path.realpath(step.directory)
    if not (source.is_file() if step.file_name else source.is_dir()):
        kind = "regular file" if step.file_name else "directory"
        raise FailedPrecondition(f"{source} is missing, or is no {kind}")
    is_of_daemons = any(overlap(real, os.path.realpath(one)) for one in own_directories)
    if is_of_daemons or not may_hold_data(real):
        raise FailedPrecondition(
            f"{source} has files of the host, of Docker or of stackd, so no volume takes it over",
            "mount it with x-stack: {host_path: true}",
        )
    if step.file_name:  # a single file is copied, so other volumes cannot redirect it
        return
    for one in volumes:
        if one["Name"] != step.volume and _has_part_of(one, real):
            raise FailedPrecondition(
                f"volume {one['Name']} has taken over files of {source} already",
                f"if it is no longer used, run `stack volume rm {one['Name']}`, which leaves the"
                " files where they are",
            )


def _has_part_of(volume: Mapping[str, Any], directory: str) -> bool:
    """Whether a volume has taken over a directory that overlaps `directory`.

    That is refused because the volume's containers could redirect a link in there.
    """
    if ASIDE_LABEL in (volume.get("Labels") or ()):
        return False
    if not is_own(str(volume.get("Driver")), volume.get("Options")):
        return False
    top = data_directory(volume)
    return top.is_symlink() and top.is_dir() and overlap(os.path.realpath(top), directory)


def _holding_for(top: Path, directory: str) -> steps.Holding:
    """Return what a volume contains, given that `directory` of this node is to replace it."""
    if source_of(top) == directory:
        return "same"
    if source_of(top) == f"{directory}/{OUTDATED_FILES}":  # those files stay in the directory
        return "spare"
    if top.is_symlink():
        is_same = top.exists() and top.samefile(directory)
        if is_same or not top.exists():  # as after the project was moved
            return "spare"
    return _holding(top)


def _holding(top: Path) -> steps.Holding:
    """Return whether a volume has data, or only what a deployment would bring back."""
    if (top.with_name(PENDING_DUMP) / DUMP_FILE).exists():
        return "data"
    if top.is_symlink():
        return "spare" if top.is_dir() and not any(top.iterdir()) else "data"
    return "spare" if volume_files.content_of(top) in {"empty", "given"} else "data"


def _refresh(top: Path, step: steps.TakeDirectory) -> None:
    if step.file_name:
        volume_directory.renew_copy(top)
    else:
        volume_directory.note_directory(top)


def _replace(top: Path, step: steps.TakeDirectory) -> None:
    """Put the directory in the place of data that nobody needs."""
    replaced = top.with_name(_REPLACED)
    remove_tree(replaced)
    volume_directory.forget_source(top)
    if step.file_name:
        replaced.mkdir()
    else:
        replaced.symlink_to(step.directory)
    exchange(top, replaced)
    _note_source(top, step)
    remove_tree(replaced)


def _set_aside(top: Path, aside: Path, step: steps.TakeDirectory) -> None:
    """Put the directory in the place of data, which goes to the new, empty volume `aside`."""
    if top.is_symlink() and not outdated_directories.is_put_away(top):
        with contextlib.suppress(FailedPrecondition, OSError):
            outdated_directories.write_note(top)
    volume_directory.forget_source(top)
    set_aside(top, aside, disk=top.parent, link_to="" if step.file_name else step.directory)
    _note_source(top, step)


def _note_source(top: Path, step: steps.TakeDirectory) -> None:
    if step.file_name:
        volume_directory.copy_file(top, Path(step.directory), step.file_name)
    else:
        volume_directory.note_directory(top)
    write_out(top.parent)
