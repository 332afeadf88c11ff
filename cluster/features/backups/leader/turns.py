"""Queues the leader's work on backups, so that each owner of stacks gets a share of it.

A *turn* is the permission to run one piece of work. An owner is a stack, or all stacks of a deploy
token. A free turn goes to the owner that holds the fewest turns, and among those in rotation. Work
that runs users' commands may never end, so the cluster limits only how fast such work starts. The
queues are in memory, and their entries end with the leader's term.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from cluster.features.backups.rules.groups import group_of, owner_of
from cluster.features.backups.rules.stack_runs import peers_of
from cluster.features.volumes.leader.transfers import Report
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.store.transaction import ClusterStore
from stack.engine_api.wording import counted


class Limits(NamedTuple):
    """How much work of one kind runs at a time.

    Attributes:
        work: the name of the work in messages.
        share: the turns of one owner.
        total: the turns of all owners together; None for no limit.
        start_s: after this time a turn no longer counts towards the total; None if it always does.
        place: where the total applies, for messages.
    """

    work: str
    share: int
    total: int | None
    start_s: float | None = None
    place: str = "the cluster"


# Most shares are half of their totals, so that one owner always leaves turns for the others.
_RUNS: Final = Limits("backup run", share=4, total=8, start_s=10)
_TRANSFERS: Final = Limits("transfer", share=4, total=8)
_OFFSITE_RUNS: Final = Limits("off-site backup", share=2, total=4, start_s=10)
_UPLOADS: Final = Limits("off-site transfer", share=2, total=4)
_NIGHTLY_TESTS: Final = Limits("scheduled restore test", share=1, total=1, start_s=120)
_TESTS: Final = Limits("restore test", share=1, total=None)
_TESTS_ON_NODE: Final = Limits("restore test", share=1, total=1)  # each takes a service's memory
_READS: Final = Limits("checksum test", share=1, total=2)
_FAILOVERS: Final = Limits("failover", share=6, total=12)


def silent(_: str) -> None:
    """Report nothing, for work that no user follows."""


class Turns:
    """All queues; work that needs several turns takes them in this order."""

    def __init__(self, store: ClusterStore) -> None:
        self._store = store
        self.runs = Queue(store, _RUNS)
        self.transfers = Queue(store, _TRANSFERS)
        self.offsite_runs = Queue(store, _OFFSITE_RUNS)
        self.uploads = Queue(store, _UPLOADS)
        self.nightly_tests = Queue(store, _NIGHTLY_TESTS)
        self.tests = Queue(store, _TESTS)
        self.reads = Queue(store, _READS)
        self.failovers = Queue(store, _FAILOVERS)
        self._tests_by_node: dict[NodeId, Queue] = {}

    def tests_on(self, node: Node) -> Queue:
        """Return the queue of the restore tests that start a container on a node."""
        limits = _TESTS_ON_NODE._replace(place=f"node {node.shown_name}")
        return self._tests_by_node.setdefault(node.id, Queue(self._store, limits))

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
        peers = [group, *peers_of(self._store.view(), group)] if group else []
        dumps = [dump for peer in peers for dump in peer.dumps if runs.has_turn(dump)]
        if dumps and runs.has_turn(name) and not transfers.has_turn(name):
            return f"the dump of {', '.join(dumps)} still runs: if it hangs, deploy another command"
        return ""

    def test_delay(self, name: str) -> str:
        """Return what holds up the restore test of a volume; "" if none is under way."""
        for queue in (*self._tests_by_node.values(), self.reads, self.tests, self.nightly_tests):
            if wait := queue.wait_of(name):
                return wait
        if self.tests.has_turn(name):
            return "it still runs: if restore hangs, deploy another command"
        return ""


@dataclass(eq=False)
class _Entry:
    """A request for a turn; it is compared by identity, as two may be for the same volumes."""

    owner: str
    names: Sequence[str]  # of the volumes
    granted: asyncio.Event = field(default_factory=asyncio.Event)


class Queue:
    """The turns for one kind of work."""

    def __init__(self, store: ClusterStore, limits: Limits) -> None:
        self._store = store
        self._limits = limits
        self._waiting: dict[str, list[_Entry]] = {}  # by owner; the one served last is last
        self._running: list[_Entry] = []
        self._counted: list[_Entry] = []  # the running entries that count towards the total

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
            if (start_s := self._limits.start_s) is not None:
                timer = asyncio.get_running_loop().call_later(start_s, self._uncount, entry)
            yield
        finally:
            if timer is not None:
                timer.cancel()
            if entry.granted.is_set():
                self._running.remove(entry)
            else:
                self._waiting[entry.owner].remove(entry)
            self._uncount(entry)

    def has_turn(self, name: str) -> bool:
        """Whether work on a volume has a turn."""
        return any(name in entry.names for entry in self._running)

    def wait_of(self, name: str) -> str:
        """Return for whom work on a volume waits, "" if none waits."""
        for entries in self._waiting.values():
            for entry in entries:
                if name in entry.names:
                    return self._describe(entry)
        return ""

    def _uncount(self, entry: _Entry) -> None:
        """Free an entry's place in the total, move its owner to the back, and grant free turns."""
        if entry in self._counted:
            self._counted.remove(entry)
        if others := self._waiting.pop(entry.owner, None):
            self._waiting[entry.owner] = others
        self._grant()

    def _grant(self) -> None:
        """Hand out all turns that are free."""
        total = self._limits.total
        while total is None or len(self._counted) < total:
            owner = self._next_owner()
            if owner is None:
                return
            entry = self._waiting[owner].pop(0)
            self._running.append(entry)
            self._counted.append(entry)
            entry.granted.set()

    def _next_owner(self) -> str | None:
        """Return the waiting owner with the fewest turns, unless all have used up their share."""
        held = Counter(entry.owner for entry in self._running)
        waiting = (owner for owner, entries in self._waiting.items() if entries)
        eligible = (owner for owner in waiting if held[owner] < self._limits.share)
        return min(eligible, key=lambda owner: held[owner], default=None)

    def _describe(self, entry: _Entry) -> str:
        """Say which limit keeps an entry waiting, and who holds the turns under that limit."""
        limited = entry.owner
        holders = [other.names[0] for other in self._running if other.owner == entry.owner]
        if len(holders) < self._limits.share:
            limited = self._limits.place
            holders = [f"{other.names[0]} of {other.owner}" for other in self._counted]
        limit = f"{limited} is limited to {counted(len(holders), self._limits.work)} at a time"
        return f"{entry.names[0]} waits for {', '.join(holders)}, as {limit}"
