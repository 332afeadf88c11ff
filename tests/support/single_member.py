"""Opens the store of a manager that is the only member of its Raft group."""

from collections.abc import Sequence
from functools import partial

from cluster.raft.messages import Message
from cluster.replication import bootstrap


class NoPeers:
    def send(self, messages: Sequence[Message]) -> None:
        assert not messages, f"a single member must not send {messages[0]}"


open_store = partial(bootstrap.open_store, peers=NoPeers())
