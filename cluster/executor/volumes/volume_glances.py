"""Watches which volumes are empty, and which hold the files of a database's server.

`node_volumes` reports what it finds. A glance reads a bounded number of names near the top of a
volume, and opens no file. An empty volume gets one about every second, and before each report.
Others get one when they are mounted or unmounted, and then ever more rarely.
"""

import asyncio
import math
import os
import time
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple, NoReturn

from cluster.engine.volume_directory import data_directory
from cluster.model.spec_struct import Json
from cluster.model.volumes.volume import is_own
from cluster.runtime.task_group import wait_at_most
from stack.engine_api.databases import has_database_files
from stack.engine_api.volume_markers import PENDING_DUMP

MAX_DEPTH: Final = 3
"""PGDATA may lie this many levels below the top."""

MAX_DIRECTORIES: Final = 64
MAX_NAMES: Final = 1000  # of one directory
MAX_DATABASES: Final = 4
MAX_PATH_CHARACTERS: Final = 100
"""The last two keep the files of one stack from filling the report of a node."""

SHORTEST_PAUSE_S: Final = 0.1
"""A container mostly writes for the first time just after its start."""

MAX_EMPTY_PAUSE_S: Final = 1.0
MAX_PAUSE_S: Final = 3600.0
GATHER_S: Final = 0.2
"""Glances that are due within this time are taken together."""


class Glance(NamedTuple):
    """What is near the top of a volume; see `NodeVolume`."""

    is_empty: bool = False
    databases: tuple[str, ...] = ()


def glance_at(top: Path) -> Glance:
    """Look into the directory of a volume; it blocks. Directories without files count as empty."""
    is_empty = not os.path.lexists(top.with_name(PENDING_DUMP))
    databases = []
    waiting = deque([PurePosixPath()])
    for _ in range(MAX_DIRECTORIES):
        if not waiting:
            break
        path = waiting.popleft()
        try:
            with os.scandir(top / path) as listing:
                entries = list(islice(listing, MAX_NAMES))
            below = sorted(one.name for one in entries if one.is_dir(follow_symlinks=False))
        except OSError:
            is_empty = False
            continue
        if has_database_files(one.name for one in entries):
            databases.append(_reported(path))
            is_empty = False
        elif len(path.parts) < MAX_DEPTH:
            waiting += (path / name for name in below[:MAX_DIRECTORIES])
            is_empty &= len(below) == len(entries)
        else:
            is_empty &= not entries
    return Glance(is_empty and not waiting, tuple(databases[:MAX_DATABASES]))


@dataclass(eq=False)
class _Watched:
    top: Path
    glance: Glance | None = None
    began_s: float = 0.0  # when that glance began
    pause_s: float = 0.0  # before the next glance; it doubles while nothing changes
    due_s: float = 0.0  # on the monotonic clock
    was_remounted: bool = False  # it was mounted or unmounted since the last glance began


class VolumeGlances:
    """The last glances at the volumes of one engine."""

    def __init__(self) -> None:
        """Watch nothing until `of` has named volumes."""
        self._watched: dict[str, _Watched] = {}
        self._wake = asyncio.Event()

    async def of(self, volumes: Iterable[Json]) -> dict[str, Glance]:
        """Return the glances at the engine's own volumes by their names, and watch only these."""
        watched: dict[str, _Watched] = {}
        for volume in volumes:
            if is_own(volume["Driver"], volume.get("Options")):
                top = data_directory(volume)
                known = self._watched.get(volume["Name"])
                watched[volume["Name"]] = known if known and known.top == top else _Watched(top)
        self._watched = watched
        await self._look([one for one in watched.values() if not one.glance or one.glance.is_empty])
        self._wake.set()
        return {name: one.glance or Glance() for name, one in watched.items()}

    def look_soon(self, name: str | None = None) -> None:
        """Look at a volume that may have changed in any way, or at all of them."""
        for key in self._watched if name is None else self._watched.keys() & {name}:
            self._watched[key].was_remounted = True
            self._wake.set()

    def forget(self, name: str) -> None:
        """Forget a volume that was removed, as the next one of its name has other files."""
        self._watched.pop(name, None)

    async def run(self, on_change: Callable[[], None]) -> NoReturn:
        """Look at the volumes until cancelled; call `on_change` when one holds something else."""
        while True:
            next_s = min((one.due_s for one in self._watched.values()), default=math.inf)
            pause_s = None if next_s == math.inf else max(0.0, next_s - time.monotonic())
            await wait_at_most(pause_s, self._wake.wait())
            await asyncio.sleep(GATHER_S)
            self._wake.clear()
            now_s = time.monotonic()
            due = [one for one in self._watched.values() if one.was_remounted or one.due_s <= now_s]
            if await self._look(due):
                on_change()

    async def _look(self, due: list[_Watched]) -> bool:
        """Look at volumes and plan the next glances; return whether one has changed.

        It takes no lock, as a glance at a directory on a lost file server must delay no report.
        """
        if not due:
            return False
        for one in due:
            if one.was_remounted:
                one.pause_s = 0.0
            one.was_remounted = False
        has_changed = False
        began_s = time.monotonic()
        tops = [one.top for one in due]
        glances = await asyncio.to_thread(lambda: [glance_at(top) for top in tops])
        for one, glance in zip(due, glances, strict=True):
            if began_s < one.began_s:  # a later glance has ended first
                continue
            if glance != one.glance:
                one.pause_s = 0.0
            longest_s = MAX_EMPTY_PAUSE_S if glance.is_empty else MAX_PAUSE_S
            one.pause_s = min(max(2 * one.pause_s, SHORTEST_PAUSE_S), longest_s)
            one.due_s = time.monotonic() + one.pause_s
            has_changed |= glance != one.glance
            one.glance = glance
            one.began_s = began_s
        return has_changed


def _reported(path: PurePosixPath) -> str:
    """Return a path as text, or else the nearest directory above it that a report can carry."""
    texts = map(str, (path, *path.parents))
    return next(text for text in texts if text.isprintable() and len(text) <= MAX_PATH_CHARACTERS)
