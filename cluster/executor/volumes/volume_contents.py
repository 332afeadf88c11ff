"""Watches whether containers have written to the volumes of paths and of slots.

`node_volumes` reports what it finds. An unwritten volume is checked periodically, and less often if
it is large. A written volume is checked only when it is mounted or unmounted, so a file that comes
and goes changes no report while its task runs.
"""

import asyncio
import math
import time
from collections.abc import Callable, Iterable, Set
from dataclasses import dataclass
from typing import Final, NoReturn

from cluster.engine.volume_directory import data_directory, source_of
from cluster.executor.fills.volume_files import content_of
from cluster.executor.slots.slot_files import slot_content
from cluster.executor.slots.slot_volumes import is_slot_volume
from cluster.model.spec_struct import Json
from cluster.model.volumes.volume import is_own
from cluster.runtime.task_group import wait_at_most
from stack.engine_api.host_paths import PATH_LABEL
from stack.engine_api.path_records import Content

SHORTEST_PAUSE_S: Final = 2.0
LONGEST_PAUSE_S: Final = 120.0
PAUSE_PER_WORK: Final = 200
"""Between those limits, the looks at one volume take half a percent of a core."""

GATHER_S: Final = 0.2
"""Looks that are due within this time are taken together."""


def content_now(volume: Json) -> Content:
    """Return what an inspected volume holds, "" unless it is of a path or a slot; it blocks."""
    if is_slot_volume(volume):
        return slot_content(data_directory(volume))
    try:
        return content_of(data_directory(volume)) if _is_watched(volume) else ""
    except OSError:
        return "written"


@dataclass(eq=False)
class _Watched:
    volume: Json
    content: Content = ""
    place: str = ""  # see `_place_of`
    due_s: float = 0.0  # on the monotonic clock
    was_remounted: bool = False  # it was mounted or unmounted since the last look began
    is_outdated: bool = False  # `has_written` has seen more than `content` may say


class VolumeContents:
    """What was last seen in the volumes of one engine."""

    def __init__(self) -> None:
        """Watch nothing until `of` has named volumes."""
        self._watched: dict[str, _Watched] = {}
        self._wake = asyncio.Event()
        self._looking = asyncio.Lock()  # so that no earlier look ends after a later one

    async def of(self, volumes: Iterable[Json]) -> dict[str, Content]:
        """Return the contents of all volumes of the engine by their names, and watch only these."""
        watched: dict[str, _Watched] = {}
        for volume in filter(_is_watched, volumes):
            one = watched[volume["Name"]] = self._watched.get(volume["Name"]) or _Watched(volume)
            one.volume = volume
        self._watched = watched
        async with self._looking:
            await asyncio.to_thread(_look_at_new, list(watched.values()))
        self._wake.set()
        return {name: one.content for name, one in watched.items()}

    def look_soon(self, name: str | None = None) -> None:
        """Look at a volume that may have changed in any way, or at all of them."""
        for key in self._watched if name is None else self._watched.keys() & {name}:
            self._watched[key].was_remounted = True
            self._wake.set()

    async def has_written(self, names: Set[str]) -> bool:
        """Whether one of some volumes is written at this moment; if so, the next `of` says that.

        It takes no lock, as the look at another volume may hang.
        """
        has_written = False
        for name in names:
            one = self._watched.get(name)
            if one is not None and await asyncio.to_thread(content_now, one.volume) == "written":
                one.is_outdated = True
                has_written = True
        return has_written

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
            for one in due:
                one.was_remounted = False
            async with self._looking:
                has_changed = await asyncio.to_thread(_look, due) if due else False
                if has_changed:
                    on_change()


def _look_at_new(watched: list[_Watched]) -> None:
    """Look at the volumes of which the last look, if there was any, no longer holds."""
    due = [
        one
        for one in watched
        if one.is_outdated or not one.content or one.place != _place_of(one.volume)
    ]
    for one in due:
        one.is_outdated = False
    _look(due)


def _look(due: list[_Watched]) -> bool:
    """Look at volumes and plan the next looks; return whether a content or place has changed."""
    has_changed = False
    for one in due:
        began_s = time.thread_time()
        place = _place_of(one.volume)
        content = content_now(one.volume) or one.content  # "" while the volume is locked
        pause_s = (time.thread_time() - began_s) * PAUSE_PER_WORK
        pause_s = min(max(pause_s, SHORTEST_PAUSE_S), LONGEST_PAUSE_S)
        one.due_s = math.inf if content == "written" else time.monotonic() + pause_s
        has_changed |= content != one.content or place != one.place
        one.content = content
        one.place = place
    return has_changed


def _place_of(volume: Json) -> str:
    """Return a value that changes when the data directory is replaced; no event reports that."""
    top = data_directory(volume)
    try:
        return f"{top.lstat().st_ino} {source_of(top)}"
    except OSError:
        return ""


def _is_watched(volume: Json) -> bool:
    is_of_path = PATH_LABEL in (volume.get("Labels") or ())
    return is_slot_volume(volume) or (
        is_of_path and is_own(volume["Driver"], volume.get("Options"))
    )
