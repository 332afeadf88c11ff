"""Keeps a manager's state for some days after it lost its role, if no other manager has that state.

That is the case when the cluster was re-created without it, and when the last manager leaves.

    former/2026-12-21T153005Z/   one for each time
        membership.json, certificates/, node-key   as they were
        raft/                                      log and snapshots

These files restore the manager if they are copied back to the state directory. They contain all
secrets of the cluster, like the state directory of any manager, and are removed after some days.
"""

import asyncio
import contextlib
import datetime
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from cluster.ca.node_lock import FILE_NAME as NODE_KEY
from cluster.daemon.membership.state_dir import MEMBERSHIP, Membership, StateDir
from cluster.errors import FatalStorageError, Unavailable
from cluster.model.nodes.generation import generation_of
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import wait_at_most
from cluster.store.state import ClusterState

KEPT_DAYS: Final = 7
LOOK_EVERY_S: Final = 3600.0
MOST: Final = 3
"""The number of archived states: each takes 64 MiB, or the size of the cluster's state."""

RAFT: Final = "raft"

_NAME: Final = "%Y-%m-%dT%H%M%SZ"


class StateArchiver:
    """Archives the state of a manager while the node runs, and reports what is archived."""

    def __init__(self, state_dir: StateDir, clock: Clock) -> None:
        self._former = StateArchive(state_dir)
        self._clock = clock
        self._filled: Path | None = None
        self.changed = asyncio.Event()

    async def run(self, report: Callable[[str], None], mine: Callable[[], Membership]) -> None:
        """Remove expired states; call `report` with a note on the former role, "" for none."""
        while True:
            kept = await asyncio.to_thread(self._former.sweep, self._clock.now(), self._filled)
            report(await asyncio.to_thread(self._former.note, kept, mine()))
            await wait_at_most(LOOK_EVERY_S, self.changed.wait())
            self.changed.clear()

    async def keep(self) -> None:
        """Begin an archive with the files of a stopped manager, unless one is begun already.

        It must be called before the role changes. `complete` adds the log and the snapshots.

        Raises:
            Unavailable: the disk cannot take it.
        """
        if self._filled is not None:
            return
        place = self._filled = self._former.place_for(self._clock.now())
        try:
            await asyncio.to_thread(self._former.begin, place)
        except OSError as error:
            self._filled = None
            raise Unavailable(f"{place}: the state cannot be kept there: {error}") from error

    def complete(self) -> None:
        """Move log and snapshots to what `keep` has copied, if it was called."""
        place = self._filled
        self._filled = None
        if place is not None:
            self._former.complete(place)
            log.warning("archived the state of the former manager", directory=str(place))


class StateArchive:
    """The directory `former` of a node's state."""

    def __init__(self, state_dir: StateDir) -> None:
        """Use the one in `state_dir`; nothing is read yet."""
        self._state_dir = state_dir
        self.root = state_dir.root / "former"

    def place_for(self, now: Timestamp) -> Path:
        """Return the directory for a state that is archived now."""
        name = datetime.datetime.fromtimestamp(now // SECOND_NS, datetime.UTC).strftime(_NAME)
        return self.root / name

    def begin(self, place: Path) -> None:
        """Copy the manager's files before any of them changes."""
        shutil.rmtree(place, ignore_errors=True)
        place.mkdir(mode=0o700, parents=True)
        shutil.copytree(self._state_dir.certificates, place / "certificates")
        for file in (MEMBERSHIP, NODE_KEY):
            with contextlib.suppress(FileNotFoundError):
                shutil.copy2(self._state_dir.root / file, place / file)

    def complete(self, place: Path) -> None:
        """Move the log and the snapshots to the archive at `place`."""
        with contextlib.suppress(FileNotFoundError):
            self._state_dir.raft.rename(place / RAFT)

    def prepare(self, now: Timestamp) -> Path:
        """Create the directory for an archive, early enough for the manager to stay on failure.

        Raises:
            Unavailable: the disk cannot take it.
        """
        place = self.place_for(now)
        with Unavailable.wraps(f"{place}: the state cannot be kept there", OSError):
            place.mkdir(mode=0o700, parents=True, exist_ok=True)
        return place

    def take(self, place: Path) -> None:
        """Move all files of a stopped manager to `place`; the node is then in no cluster.

        The membership file is moved first, so that after a crash the node does not start as a
        member with only a part of its files.
        """
        place.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._state_dir.move_membership(place)
        self._take_rest(place)

    def resume(self) -> None:
        """Complete an interrupted `take`; the node must be in no cluster."""
        for place in sorted(self.root.glob("*"), reverse=True):
            if (place / MEMBERSHIP).exists() and not (place / RAFT).exists():
                self._take_rest(place)

    def _take_rest(self, place: Path) -> None:
        root = self._state_dir.root
        # The log is moved last, since an archive counts as complete once it has the log.
        for name in (self._state_dir.certificates.name, NODE_KEY, RAFT):
            if (root / name).exists() and not (place / name).exists():
                (root / name).rename(place / name)

    def sweep(self, now: Timestamp, unfinished: Path | None = None) -> list[Path]:
        """Remove states that are expired, surplus or incomplete; return the others, newest first.

        One that is being written, `unfinished`, stays.
        """
        if not self.root.is_dir():
            return []
        kept = sorted(self.root.iterdir(), reverse=True)
        kept = [place for place in kept if place != unfinished]
        fresh = [one for one in kept if self.ends_at(one) > now and (one / RAFT).is_dir()][:MOST]
        for place in kept:
            if place not in fresh:
                shutil.rmtree(place, ignore_errors=True)
        return fresh

    def note(self, kept: list[Path], mine: Membership) -> str:
        """Return what users should know of a re-created cluster's former manager, "" if none."""
        place = next((place for place in kept if _is_former_self(place, mine)), None)
        if place is None:
            return ""
        end = datetime.datetime.fromtimestamp(self.ends_at(place) // SECOND_NS, datetime.UTC)
        return (
            "was a manager until the cluster was recreated without it; 'stack node promote' makes"
            f" it one again, and its former state is kept in {place} until {end:%Y-%m-%d}"
        )

    def ends_at(self, place: Path) -> Timestamp:
        """Return when a state expires, 0 for an invalid name."""
        try:
            began = datetime.datetime.strptime(place.name, _NAME).replace(tzinfo=datetime.UTC)
        except ValueError:
            return Timestamp(0)
        end = began + datetime.timedelta(days=KEPT_DAYS)
        return Timestamp(int(end.timestamp()) * SECOND_NS)


def holds_work(state: ClusterState) -> bool:
    """Whether a cluster has more content than a new one."""
    made = (
        state.services, state.secrets, state.configs, state.tokens, state.stacks, state.revisions
    )  # fmt: skip
    return any(len(table) for table in made) or len(state.nodes) > 1 or len(state.networks) > 1


def _is_former_self(place: Path, mine: Membership) -> bool:
    """Whether a state is this node's, from before the cluster was re-created."""
    try:
        kept = StateDir(place).load()
    except FatalStorageError:
        return False
    return (
        kept is not None
        and kept.node_id == mine.node_id
        and generation_of(kept.raft_id) < mine.generation
    )
