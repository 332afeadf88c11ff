import math
from collections import Counter

from cluster.raft.messages import AppendEntries, Message
from tests.simulation.raft_member import Node
from tests.simulation.raft_simulation import Simulation
from tools.support.random_cases import seeds

BATCH = 20
LARGEST_FACTOR = 5


class ReorderingLinks(Simulation):
    """A group whose links reorder messages, and nothing else goes wrong."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.delay, self.sync, self.rate = 5.0, 0.5, math.inf
        self.loss = self.repeats = self.cuts = self.bad_syncs = self.full_disks = 0.0
        self.crashes = self.leader_crashes = self.nervous = self.changes = self.transfers = 0.0
        self.proposal_rate, self.compaction = 1.0, 1 << 30
        self.knobs = {"max_append_bytes": 200, "max_inflight_messages": 16, "election_ticks": 50}
        self.sent: Counter[tuple[int, int]] = Counter()

    def use(self, node: Node) -> None:
        node.core.propose([bytes(100)] * BATCH)

    def send(self, messages: list[Message] | tuple[Message, ...]) -> None:
        for message in messages:
            if isinstance(message, AppendEntries):
                self.sent.update((message.to, entry.index) for entry in message.entries)
        super().send(messages)


def test_a_leader_does_not_resend_its_window_over_reordering_links(
    only_seed: int | None,
) -> None:
    for seed in seeds(3, only_seed):
        group = ReorderingLinks(seed)
        group.play(4000, heal=False)
        factor = group.sent.total() / len(group.sent)
        print(f"seed {seed}: each entry was sent {factor:.1f} times, {len(group.committed)} done")
        assert factor < LARGEST_FACTOR, f"pytest tests/simulation --seed {seed}"
