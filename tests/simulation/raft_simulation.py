"""Simulates a Raft group in virtual time, with network and disk faults, from one seed.

The storage is that of managers, on simulated disks (`tests.support.simulated_disk`).

All random numbers come from the seed, so a failing seed can be repeated. The seed also determines the
configuration and the rates of faults, as fixed rates would hide whole classes of bugs.

Each step checks election safety, leader completeness and state machine safety, that reads see all
commits before them, and that members change one at a time, with at most one uncommitted change. The end
checks log matching and, without faults, that the group commits and agrees, even if removed members still
request votes (Raft paper, figure 3; thesis, chapter 4).

A long run consists of periods of some minutes. Each has other rates of faults, and ends with these checks.
Then removed members disappear, so that new ones can join.
"""

import contextlib
import heapq
import math
import random
import zlib
from collections import Counter
from collections.abc import Callable

from cluster.errors import FatalStorageError
from cluster.raft.core import ProposalDropped
from cluster.raft.entry import ConfState, Entry, Snapshot
from cluster.raft.membership import Membership
from cluster.raft.messages import AppendEntries, InstallSnapshot, Message
from cluster.raft.raft_config import RaftConfig
from cluster.raft.ready import Role
from tests.simulation.raft_member import Node
from tests.support.simulated_disk import Died, SimulatedDisk, simulated_disks

TICK = 10.0
TICKS_IN_AN_HOUR = 36_000
MAX_NODES = 9
MAX_WRITES = 300  # that clients have under way; more would only wait
PERIOD = 3000 * TICK  # on average, in a long run
LONG_ABSENCE = 1000 * TICK
# A group starts from a snapshot at entry 1, so a member that joins always gets a snapshot first.
FIRST = Entry(1, 1)


class Simulation:
    def __init__(self, seed: int, *, changeable: bool = False) -> None:
        """Choose a group at random.

        Args:
            seed: determines the whole run.
            changeable: choose a group whose members change often.
        """
        self.rng = rng = random.Random(seed)
        self.now = 0.0
        self.events: list[tuple[float, int, Callable[[], None]]] = []
        self.counter = 0
        self.count = rng.choice([3, 3, 5])
        self.choose_conditions()
        knobs = {
            "max_inflight_bytes": rng.choice([1, 1 << 20]),
            "max_learner_lag": rng.choice([0, 2, 1000]),
            "max_append_bytes": rng.choice([1, 8, 1 << 20]),
            "max_inflight_messages": rng.choice([1, 2, 16]),
            "pre_vote": rng.random() < 0.7,
            "check_quorum": rng.random() < 0.7,
        }
        if rng.random() < 0.1:
            # Leaders change before they commit (Raft paper, figure 8).
            self.count, self.delay, self.loss, self.compaction = 5, 8.0, 0.0, 100
            self.sync, self.proposal_rate, self.down = 0.5, 0.1, 30.0
            self.nervous = rng.choice([0.03, 0.1, 0.3])
            knobs |= {"max_append_bytes": 1, "max_inflight_messages": 1, "election_ticks": 4}
            knobs |= {"pre_vote": False, "check_quorum": False}
        if changeable:
            self.count, self.changes, self.loss = rng.choice([2, 4, 4]), 0.7, 0.0
        self.knobs = knobs
        first_conf = ConfState(tuple(range(1, self.count + 1)))
        start = Snapshot(FIRST.index, FIRST.term, first_conf)
        self.nodes: dict[int, Node] = {}
        self.cut: set[tuple[int, int]] = set()
        self.busy: dict[tuple[int, int], float] = {}  # until when a link carries entries
        self.leaders: dict[int, int] = {}
        self.committed: list[Entry] = [FIRST]
        self.members = Membership(start, ())  # as committed
        self.proposals = 0
        self.proposed_confs = 0
        self.healing = False
        self.goal = 0
        self.first = start
        self.newest_id = 0
        self.is_changeable = changeable
        self.is_long = False
        self.absent_until = 0.0  # until when no other member stays away for long
        self.seen: Counter[str] = Counter()

    def choose_conditions(self) -> None:
        """Choose load, speeds and the rates of faults."""
        self.loss = self.rng.choice([0.0, 0.02, 0.1, 0.3])
        self.repeats = self.rng.choice([0.0, 0.05, 0.2])
        self.delay = self.rng.choice([1.0, 5.0, 30.0])
        self.sync = self.rng.choice([0.5, 5.0, 30.0])
        self.leader_crashes = self.rng.choice([0.0, 0.0, 0.03, 0.1])
        self.down = self.rng.choice([20.0, 100.0, 300.0, 2000.0])
        self.crashes = self.rng.choice([0.0, 0.002, 0.01])
        self.cuts = self.rng.choice([0.0, 0.002, 0.01])
        self.compaction = self.rng.choice([3, 10, 100])
        self.proposal_rate = self.rng.choice([0.1, 0.5, 1.0])
        # Of the members, for each tick of a leader:
        self.changes = self.rng.choice([0.0, 0.02, 0.1, 0.5])
        self.transfers = self.rng.choice([0.0, 0.0, 0.02])
        self.nervous = self.rng.choice([0.0, 0.0, 0.02])  # a leader crashes on a message
        self.skew = self.rng.choice([1.0, 1.0, 1.5])  # clocks run up to this much too fast or slow
        self.segment_bytes = self.rng.choice([1024, 4096, 65536])
        self.bad_syncs = self.rng.choice([0.0, 0.0, 0.001, 0.01])
        self.full_disks = self.rng.choice([0.0, 0.0, 0.002])
        self.sizes = self.rng.choice([[0], [0], [0, 500, 4000]])  # of entries, at least
        self.rate = self.rng.choice([math.inf, math.inf, 40.0])  # bytes in a unit of time

    def play(self, steps: int, *, ticks: float = 0, heal: bool = True) -> None:
        """Run for a number of steps and ticks; then, optionally, end all faults and wait for agreement.

        Raises:
            AssertionError: a check failed.
            FatalStorageError: a storage does not open.
        """
        self.is_long = ticks > 0
        with simulated_disks(self.rng):
            for raft_id in self.first.conf.voters:
                self.add_node(raft_id, self.first)
            for _ in range(steps):
                self.step()
            while self.now < ticks * TICK:
                self.live(min(ticks * TICK, self.now + self.rng.expovariate(1 / PERIOD)))
            self.check_logs_match()
            if heal:
                self.heal()

    def live(self, until: float) -> None:
        """Live through one period of a long run, and begin the next."""
        while self.now < until:
            self.step()
        self.check_logs_match()
        self.heal()
        for raft_id in set(self.nodes) - self.wanted_members():
            self.turn_off(self.nodes.pop(raft_id))
        self.healing = False
        self.choose_conditions()
        self.down = min(self.down, 300.0)  # one stays away for longer, see `start_later`
        if self.is_changeable:
            self.changes = 0.7
        if "election_ticks" in self.knobs:  # too short for slow links
            self.delay, self.sync = 8.0, 0.5
        for node in self.nodes.values():
            node.pace = self.rng.uniform(1 / self.skew, self.skew)
            node.disk.sync_fails = self.bad_syncs
        self.seen["periods"] += 1

    def step(self) -> None:
        self.now, _, action = heapq.heappop(self.events)
        action()

    def at(self, delay: float, action: Callable[[], None]) -> None:
        self.counter += 1
        heapq.heappush(self.events, (self.now + delay, self.counter, action))

    # -- nodes -------------------------------------------------------------------------------

    def add_node(self, raft_id: int, start: Snapshot) -> None:
        config = RaftConfig(id=raft_id, **self.knobs)
        node = self.nodes[raft_id] = Node(
            raft_id, config, SimulatedDisk(self.rng), self.segment_bytes
        )
        node.create(start)
        self.newest_id = max(self.newest_id, raft_id)
        self.start(node)

    def start(self, node: Node) -> None:
        disk = node.disk
        disk.sync_fails = 0.0 if self.healing else self.bad_syncs
        disk.is_full = disk.is_full and not self.healing
        if not self.healing and self.rng.random() < 0.1:
            disk.die_after(self.rng.randint(0, 20))
        can_fail = disk.is_hurt
        try:
            node.open(self.rng)
        except Died, FatalStorageError:
            if not can_fail:
                raise
            node.stop(power_lost=self.rng.random() < 0.5)
            self.start_later(node)
            return
        disk.survive()
        node.pace = self.rng.uniform(1 / self.skew, self.skew)
        self.at(self.rng.uniform(0, TICK), self.alive(node, lambda: self.tick(node)))

    def start_later(self, node: Node) -> None:
        delay = self.rng.expovariate(1 / (TICK if self.healing else self.down))
        if self.is_long and not self.healing and self.now >= self.absent_until:
            delay = self.rng.expovariate(1 / LONG_ABSENCE)
            self.absent_until = self.now + 2 * delay
        self.at(
            delay,
            lambda: self.start(node) if node.core is None and node.life >= 0 else None,
        )

    def alive(self, node: Node, action: Callable[[], None]) -> Callable[[], None]:
        life = node.life

        def guarded() -> None:
            if node.core is not None and node.life == life:
                action()

        return guarded

    def tick(self, node: Node) -> None:
        node.core.tick()
        self.meanwhile(node)
        self.at(
            TICK * node.pace * self.rng.uniform(0.8, 1.2), self.alive(node, lambda: self.tick(node))
        )
        if not self.healing:
            self.cause_faults(node)
            if node.core is None:
                return
        if node.core.soft.role is Role.LEADER:
            wanted = not self.healing or node.core.log.last_index < self.goal
            if wanted and self.rng.random() < self.proposal_rate:
                self.use(node)
            if not self.healing and self.rng.random() < self.changes:
                self.change_members(node)
            if not self.healing and self.rng.random() < self.transfers:
                self.hand_over(node)
        self.pump(node)

    def change_members(self, node: Node) -> None:
        """Add, promote, demote or remove a member."""
        voters, learners = set(node.core.conf.voters), set(node.core.conf.learners)
        match self.rng.choice(["add", "promote", "promote", "demote", "remove"]):
            case "add" if len(self.nodes) < MAX_NODES and self.may_join(node):
                joiner = self.newest_id + 1
                self.seen["joined"] += 1
                self.add_node(joiner, Snapshot())
                learners.add(joiner)
            case "promote" if learners:
                chosen = self.rng.choice(sorted(learners))
                learners.remove(chosen)
                voters.add(chosen)
            case "demote" if len(voters) > 1:
                chosen = self.rng.choice(sorted(voters))
                voters.remove(chosen)
                learners.add(chosen)
            case "remove" if len(voters | learners) > 2:
                chosen = self.rng.choice(sorted(voters | learners))
                voters.discard(chosen)
                learners.discard(chosen)
        with contextlib.suppress(ProposalDropped):
            node.core.propose_conf(ConfState(tuple(sorted(voters)), tuple(sorted(learners))))
            self.proposed_confs += 1

    def may_join(self, leader: Node) -> bool:
        """Return whether to start a new member; in a long run, only if the leader takes it."""
        core = leader.core
        return not self.is_long or (core.may_read and core.is_conf_committed)

    def hand_over(self, node: Node) -> None:
        with contextlib.suppress(ProposalDropped):
            node.core.transfer_leadership(self.rng.choice(node.core.conf.voters))

    def cause_faults(self, node: Node) -> None:
        leads = node.core.soft.role is Role.LEADER
        if self.rng.random() < self.crashes + leads * self.leader_crashes:
            self.crash(node)
            return
        if self.rng.random() < self.full_disks:
            node.disk.is_full = True
            self.at(self.rng.expovariate(1 / 300), lambda: setattr(node.disk, "is_full", False))
        if self.rng.random() < self.cuts:
            a, b = self.rng.sample(list(self.nodes), 2)
            self.cut.add((a, b))
            if self.rng.random() < 0.7:
                self.cut.add((b, a))
            self.at(self.rng.expovariate(1 / 500), self.cut.clear)
        if self.rng.random() < self.cuts / 2:  # cut one node off
            others = [other for other in self.nodes if other != node.id]
            self.cut |= {(node.id, other) for other in others} | {(o, node.id) for o in others}
            self.at(self.rng.expovariate(1 / 500), self.cut.clear)

    def crash(self, node: Node) -> None:
        self.seen["crashes"] += 1
        node.die(self.rng)
        self.start_later(node)

    def use(self, node: Node) -> None:
        if node.core.log.last_index - node.core.log.commit >= MAX_WRITES:
            return
        try:
            batch = self.rng.choice([1, 1, 3])
            self.proposals += batch
            size = self.rng.choice(self.sizes)
            node.core.propose([(b"%d" % (self.proposals - i)).ljust(size) for i in range(batch)])
            if self.rng.random() < 0.3:
                must_see = len(self.committed)
                node.reads[node.core.read_index()] = must_see
        except ProposalDropped:
            pass

    # -- Ready -------------------------------------------------------------------------------

    def pump(self, node: Node) -> None:
        while node.outstanding is None and node.core.has_ready():
            ready = node.core.ready()
            self.check_leader(node)
            self.send(ready.messages)
            for entry in ready.committed:
                self.apply(node, entry)
            for read in ready.read_states:
                assert read.index >= node.reads.pop(read.number), "a read misses a commit"
            node.outstanding = ready
            if ready.must_sync:
                delay = self.rng.expovariate(1 / self.sync)
                self.at(delay, self.alive(node, lambda: self.finish(node)))
                return
            self.complete(node)

    def meanwhile(self, node: Node) -> None:
        """During a write, do the work that cannot wait for it."""
        if node.outstanding is not None:
            ready = node.core.ready_while_writing()
            self.send(ready.messages)
            for read in ready.read_states:
                assert read.index >= node.reads.pop(read.number), "a read misses a commit"

    def finish(self, node: Node) -> None:
        if self.survives(node, lambda: self.complete(node)):
            self.pump(node)

    def survives(self, node: Node, work: Callable[[], None]) -> bool:
        """Use the disk; return whether the process has survived."""
        try:
            work()
        except FatalStorageError:
            if not node.disk.is_hurt:
                raise
            self.crash(node)
            return False
        return node.core is not None

    def complete(self, node: Node) -> None:
        ready = node.outstanding
        node.write()
        if ready.snapshot is not None:
            assert ready.snapshot.conf == self.members.at(ready.snapshot.index)
            node.applied = node.last_snapshot = ready.snapshot.index
            node.digest = int(node.storage.load_snapshot(ready.snapshot))
            self.seen["snapshots received"] += 1
        self.send([m for m in ready.messages_after_persist if m.to != node.id])
        node.outstanding = None
        node.core.advance()
        self.check_leader(node)
        log = node.core.log
        assert log.applied <= log.commit <= log.last_index
        waiting, node.waiting = node.waiting, []
        for work in waiting:
            work()
        if node.saving is None and log.applied - node.last_snapshot >= self.compaction:
            taken = node.core.describe_applied()
            if taken is not None:
                node.saving = taken, node.state
                delay = self.rng.expovariate(1 / self.sync)
                self.at(delay, self.alive(node, lambda: self.save_snapshot(node)))

    def save_snapshot(self, node: Node) -> None:
        """Save a snapshot of the node's state; it is recorded after the current write."""
        if not self.survives(node, lambda: node.storage.save_snapshot(*node.saving)):
            return
        if node.outstanding is not None:
            node.waiting.append(lambda: self.note_snapshot(node))
        else:
            self.survives(node, lambda: self.note_snapshot(node))

    def note_snapshot(self, node: Node) -> None:
        taken, _ = node.saving
        node.saving = None
        if taken.index > node.last_snapshot:
            node.storage.persist(snapshot=taken)
            node.last_snapshot = taken.index
            node.core.compact(taken, self.rng.choice([0, 2]))

    def apply(self, node: Node, entry: Entry) -> None:
        assert entry.index == node.applied + 1, "entries are applied in order"
        if entry.index > len(self.committed):
            self.committed.append(entry)
            before = set(self.members.current.voters)
            if self.members.append([entry]):
                changed = before ^ set(self.members.current.voters)
                assert len(changed) <= 1, "two voters changed at once"
                if self.healing:
                    self.at(0.0, self.turn_off_removed)
        assert self.committed[entry.index - 1] == entry, "two entries were committed at one index"
        node.applied = entry.index
        node.digest = zlib.crc32(entry.data, node.digest)

    # -- network -----------------------------------------------------------------------------

    def send(self, messages: list[Message] | tuple[Message, ...]) -> None:
        for message in messages:
            data = b""
            if isinstance(message, InstallSnapshot):
                data = self.nodes[message.sender].storage.load_snapshot(message.snapshot)
            copies = 1 + (self.rng.random() < self.repeats)
            lost = self.rng.random() < self.loss or (message.sender, message.to) in self.cut
            if lost and not self.healing:
                self.report(message, delivered=False)
                continue
            carried = self.carry(message) if isinstance(message, AppendEntries) else 0.0
            for _ in range(copies):
                delay = carried + self.rng.expovariate(1 / self.delay)
                self.at(delay, lambda message=message, data=data: self.deliver(message, data))

    def carry(self, message: AppendEntries) -> float:
        """Return the transfer time of entries; later ones on this link wait for them."""
        size = sum(len(entry.data) for entry in message.entries)
        if not size or self.rate == math.inf:
            return 0.0
        link, sender = (message.sender, message.to), self.nodes[message.sender]
        arrives = self.busy[link] = max(self.now, self.busy.get(link, 0.0)) + size / self.rate
        sender.core.report_transit(message.to, is_busy=True)

        def arrive() -> None:
            if self.busy.get(link, 0.0) <= self.now:
                sender.core.report_transit(message.to, is_busy=False)

        self.at(arrives - self.now, self.alive(sender, arrive))
        return arrives - self.now

    def deliver(self, message: Message, data: bytes) -> None:
        node = self.nodes.get(message.to)
        if isinstance(message, InstallSnapshot) and node is not None and node.core is not None:
            self.survives(node, lambda: node.receive(message.snapshot, data))
        if node is None or node.core is None:
            self.report(message, delivered=False)
            return
        node.core.step(message)
        self.meanwhile(node)
        self.check_leader(node)
        self.report(message, delivered=True)
        self.pump(node)
        leads = node.core is not None and node.core.soft.role is Role.LEADER
        if leads and not self.healing and self.rng.random() < self.nervous:
            self.crash(node)

    def report(self, message: Message, *, delivered: bool) -> None:
        """Report the result of sending a snapshot to its sender."""
        sender = self.nodes.get(message.sender)
        if isinstance(message, InstallSnapshot) and sender is not None:

            def report() -> None:
                sender.core.report_snapshot(message.to, delivered=delivered)
                self.pump(sender)

            self.at(self.delay, self.alive(sender, report))

    # -- checks ------------------------------------------------------------------------------

    def check_leader(self, node: Node) -> None:
        soft = node.core.soft
        if soft.role is not Role.LEADER:
            return
        if soft.term in self.leaders:
            assert self.leaders[soft.term] == node.id, f"two leaders in term {soft.term}"
            return
        self.leaders[soft.term] = node.id
        self.seen["leaders"] += 1
        log = node.core.log
        open_changes = [
            entry
            for entry in log.between(log.first_index - 1, log.last_index)
            if entry.changes_members and entry.index > len(self.committed)
        ]
        assert len(open_changes) <= 1, "two changes of the members are not committed"
        for entry in self.committed[log.first_index - 1 :]:
            assert log.matches(entry.index, entry.term), "a leader lacks a committed entry"

    def check_logs_match(self) -> None:
        logs = [node.core.log for node in self.nodes.values() if node.core is not None]
        for a in logs:
            for b in logs:
                first = max(a.first_index, b.first_index)
                last = min(a.last_index, b.last_index)
                if last < first:
                    continue
                left, right = a.between(first - 1, last), b.between(first - 1, last)
                same = [x.term == y.term for x, y in zip(left, right, strict=True)]
                agreed = max((i for i, equal in enumerate(same) if equal), default=-1) + 1
                assert left[:agreed] == right[:agreed], "logs differ before an entry they share"

    def heal(self) -> None:
        """End all faults: the group must elect a leader and agree."""
        self.healing = True
        self.cut.clear()
        self.rate = math.inf
        if not self.knobs["pre_vote"]:
            self.skew = 1.0  # a quick clock would end each term before others can campaign
        for node in self.nodes.values():
            node.pace = node.pace if self.knobs["pre_vote"] else 1.0
            node.disk.sync_fails, node.disk.is_full = 0.0, False
            if node.core is None and node.life >= 0:
                self.start_later(node)
        self.turn_off_removed()
        self.goal = len(self.committed) + 3
        free = max((self.now, *self.busy.values()))  # slow links still carry what was sent before
        deadline = free + 1000 * TICK * (1 + self.delay)
        while len(self.committed) < self.goal or not self.agree():
            assert self.now < deadline, "the healed group makes no progress"
            self.step()
        self.check_logs_match()

    def turn_off_removed(self) -> None:
        """Stop the removed members: without check-quorum, nothing else keeps them from raising terms."""
        if self.knobs["check_quorum"]:
            return
        for raft_id in set(self.nodes) - self.wanted_members():
            self.turn_off(self.nodes[raft_id])

    @staticmethod
    def turn_off(node: Node) -> None:
        """Stop a member for good."""
        node.stop(power_lost=False)
        node.life = -1

    def wanted_members(self) -> set[int]:
        """Return the members, and those that a member still believes to be one.

        A removed member that does not know it yet may list other removed ones, which do not count.
        """
        wanted: set[int] = set()
        found = set(self.members.current.members)
        while found:
            wanted |= found
            nodes = [self.nodes[raft_id] for raft_id in found if raft_id in self.nodes]
            found = {m for node in nodes for m in node.believed_members().members} - wanted
        return wanted

    def agree(self) -> bool:
        """Return whether all members run and have applied all entries; then the states are equal."""
        nodes = [self.nodes[member] for member in self.members.current.members]
        if any(node.core is None or node.applied < len(self.committed) for node in nodes):
            return False
        assert len({node.digest for node in nodes}) == 1, "equal logs, different states"
        return True
