"""Tells the leader whether certain paths exist on this node, and have files; it opens no file.

`cluster.dispatcher.node_paths` is the leader's side.
"""

import asyncio
import os
import threading
from collections import deque
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from cluster.model.messages.node_paths import PathsOrder, PathsReport, PathState
from cluster.runtime.task_group import wait_at_most
from stack.engine_api.path_identity import path_identity

LOOKUP_TIMEOUT_S: Final = 2.0
MOST_THREADS: Final = 32
MAX_ENTRIES: Final = 200
"""A path with more directories than this counts as one with files."""

_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


class PathLookup:
    """Looks at paths in threads of its own, since a dead network mount blocks one for ever."""

    def __init__(self) -> None:
        self._threads: dict[threading.Thread, str] = {}  # each with the path that it examines
        self._late: set[threading.Thread] = set()  # may still run, although their order has ended

    async def respond(self, order: PathsOrder) -> PathsReport:
        """Return what is known in time; a path that still blocks an earlier order is left out."""
        self._late = {thread for thread in self._late if thread.is_alive()}
        blocking = {self._threads.get(thread) for thread in self._late}
        paths = [path for path in order.paths if path not in blocking]
        states: dict[str, PathState] = {}
        same: list[str] = []  # the paths that are the very files which the order identifies
        filled: dict[str, str] = {}
        loop = asyncio.get_running_loop()
        ended = asyncio.Event()

        def look() -> None:
            for path in paths:
                self._threads[thread] = path
                state, identity = _look_at(path)
                if path in order.maybe_filled and _has_files(Path(path)):
                    filled[path] = _identity_in_kernel(Path(path))
                states[path] = state
                if identity and identity == order.identities.get(path):
                    same.append(path)
            del self._threads[thread]
            with suppress(RuntimeError):  # the loop has ended meanwhile
                loop.call_soon_threadsafe(ended.set)

        if len(self._threads) < MOST_THREADS:
            thread = threading.Thread(target=look, name="paths", daemon=True)
            self._threads[thread] = ""
            thread.start()
            await wait_at_most(LOOKUP_TIMEOUT_S, ended.wait())
            self._late.add(thread)
        known = tuple(states.get(path, "unknown") for path in order.paths)
        return PathsReport(states=known, same=tuple(same), filled=dict(filled))


def _look_at(path: str) -> tuple[PathState, str]:
    """Return the state of a path and its identity; like the engine, this follows links."""
    try:
        found = Path(path).stat()
    except FileNotFoundError, NotADirectoryError:
        return "missing", ""
    except OSError, ValueError:
        return "unknown", ""
    with suppress(OSError):
        boot_id = _BOOT_ID.read_text(encoding="ascii")
        namespace = Path("/proc/self/ns/net").stat().st_ino
        return "present", path_identity(boot_id, namespace, found.st_dev, found.st_ino)
    return "present", ""


def _has_files(path: Path) -> bool:
    """Whether a path is a file with content, or has anything but directories below it."""
    try:
        if not path.is_dir():
            return path.is_file() and path.stat().st_size > 0
        waiting = deque([str(path)])
        seen = 0
        while waiting:
            with os.scandir(waiting.popleft()) as listing:
                entries = list(islice(listing, MAX_ENTRIES + 1))
            seen += len(entries)
            if seen > MAX_ENTRIES or not all(one.is_dir(follow_symlinks=False) for one in entries):
                return True
            waiting += (one.path for one in entries)
    except ValueError:  # no path has such a name
        return False
    except OSError:  # what cannot be read may be data
        return True
    return False


def _identity_in_kernel(path: Path) -> str:
    """Return the identity of a path that all network namespaces agree on; "" if it is unknown."""
    try:
        found = path.stat()
        return path_identity(_BOOT_ID.read_text(encoding="ascii"), 0, found.st_dev, found.st_ino)
    except OSError:
        return ""
