"""Queues the leader's work on backups, so that each owner of stacks gets a share of it.

A free turn goes to the owner that has the fewest, and among those in rotation. Work that runs
users' commands may never end, so the cluster limits only how fast it starts. The queues are in
memory, and their entries end with the leader's term.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from cluster.features.backups.rules.groups import group_of, owner_of
from cluster.features.volumes.leader.transfers import Report
from cluster.store.transaction import ClusterStore
from stack.engine_api.wording import counted


def silent(_: str) -> None:
    """Report nothing, for work that no user follows."""


class Turns:
    """All queues; work that needs several turns takes them in this order."""

    def __init__(self, store: ClusterStore) -> None:
        self._store = store
        self.runs = Queue(store, "backup run", share=4, total=8, start_s=10)
        self.transfers = Queue(store, "transfer", share=4, total=8)
        self.offsite_runs = Queue(store, "off-site backup", share=2, total=4, start_s=10)
        self.uploads = Queue(store, "off-site transfer", share=2, total=4)
        self.nightly_tests = Queue(store, "scheduled restore test", share=1, total=1, start_s=120)
        self.tests = Queue(store, "restore test", share=1, total=None)
        self.reads = Queue(store, "checksum test", share=1, total=2)
        self.failovers = Queue(store, "failover", share=6, total=12)

    def backup_delay(self, name: str, *, is_offsite: bool = False) -> str:
        """Return what holds up the backup of a volume, with advice; "" if nothing does."""
        runs = self.offsite_runs if is_offsite else self.runs
        transfers = self.uploads if is_offsite else self.transfers
        if wait := runs.wait_of(name):
            return f"{wait}: check the dump commands of those volumes, or raise x-stack.every"
        if wait := transfers.wait_of(name):
            rate = "" if is_offsite else ", or `stack backup rate`"
            return f"{wait}: raise x-stack.every of those volumes{rate}"
        group = group_of(self._store.view(), name)
        dumps = [n for n, one in group.members.items() if one.policy.dump] if group else []
        if dumps and runs.has_turn(name) and not transfers.has_turn(name):
            return f"the dump of {', '.join(dumps)} still runs: if it hangs, deploy another command"
        return ""

    def test_delay(self, name: str) -> str:
        """Return what holds up the restore test of a volume; "" if none is under way."""
        waits = (queue.wait_of(name) for queue in (self.reads, self.tests, self.nightly_tests))
        running = "it still runs: if restore hangs, deploy another command"
        return next(filter(None, waits), running if self.tests.has_turn(name) else "")


@dataclass(eq=False)
class _Entry:
    owner: str
    names: Sequence[str]  # of the volumes
    granted: asyncio.Event = field(default_factory=asyncio.Event)


@dataclass(eq=False, repr=False)
class Queue:
    """The turns for one kind of work."""

    _store: ClusterStore
    work: str
    share: int  # of one owner at a time
    total: int | None  # of all owners at a time
    start_s: float | None = None  # after so long, a turn no longer counts towards the total

    def __post_init__(self) -> None:
        self._waiting: dict[str, list[_Entry]] = {}  # by owner; the one served last is last
        self._running: list[_Entry] = []
        self._counted: list[_Entry] = []

    @asynccontextmanager
    async def turn(self, names: Sequence[str], report: Report = silent) -> AsyncIterator[None]:
        """Hold a turn for work on some volumes; report who has the turns if it must wait."""
        entry = _Entry(owner_of(self._store.view(), names[0]), names)
        timer = None
        self._waiting.setdefault(entry.owner, []).append(entry)
        try:
            self._grant()
            if not entry.granted.is_set():
                report(self._describe(entry))
            await entry.granted.wait()
            if self.start_s is not None:
                timer = asyncio.get_running_loop().call_later(self.start_s, self._uncount, entry)
            yield
        finally:
            if timer is not None:
                timer.cancel()
            (self._running if entry.granted.is_set() else self._waiting[entry.owner]).remove(entry)
            self._uncount(entry)

    def has_turn(self, name: str) -> bool:
        """Whether work on a volume has a turn."""
        return any(name in one.names for one in self._running)

    def wait_of(self, name: str) -> str:
        """Return for whom work on a volume waits, "" if none waits."""
        waiting = (one for own in self._waiting.values() for one in own if name in one.names)
        return next(map(self._describe, waiting), "")

    def _uncount(self, entry: _Entry) -> None:
        if entry in self._counted:
            self._counted.remove(entry)
        if others := self._waiting.pop(entry.owner, None):
            self._waiting[entry.owner] = others
        self._grant()

    def _grant(self) -> None:
        while self.total is None or len(self._counted) < self.total:
            held = Counter(one.owner for one in self._running)
            owners = [one for one, own in self._waiting.items() if own and held[one] < self.share]
            if not owners:
                return
            entry = self._waiting[min(owners, key=lambda one: held[one])].pop(0)
            self._running.append(entry)
            self._counted.append(entry)
            entry.granted.set()

    def _describe(self, entry: _Entry) -> str:
        who = entry.owner
        holders = [e.names[0] for e in self._running if e.owner == entry.owner]
        if len(holders) < self.share:
            who = "the cluster"
            holders = [f"{e.names[0]} of {e.owner}" for e in self._counted]
        limit = f"{who} is limited to {counted(len(holders), self.work)} at a time"
        return f"{entry.names[0]} waits for {', '.join(holders)}, as {limit}"
