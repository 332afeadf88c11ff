"""Limits how much a node or a deploy token may write over time, as it goes to all managers' logs.

`cluster.rpc.server` checks each request of a method that `is_stored`. A node that reports a little
too fast is slowed down: what changes meanwhile is in its next report. Only a broken or compromised
node is refused. `cluster.api.guarded_store` uses the limit for deploy tokens.
"""

from collections.abc import Hashable
from typing import Final

from cluster.errors import Unavailable
from cluster.model.ids import NodeId

BYTES_PER_SECOND: Final = 512 << 10
BURST_S: Final = 128
"""A writer may write this many seconds' worth at once, which is 64 MiB."""

MAX_PAUSE_S: Final = 1.0
"""A request that would have to wait for longer is refused."""

_OVERHEAD_BYTES: Final = 4096  # the managers' work for each write


class WriteLimit:
    """What each writer has written lately."""

    def __init__(self) -> None:
        self._free_at_s: dict[Hashable, float] = {}

    def wait_s(self, writer: Hashable, now_s: float) -> float:
        """Return how long a writer has to wait before its next write, 0 if it may write now."""
        return max(0.0, self._free_at_s.get(writer, now_s) - now_s - BURST_S)

    def record(self, writer: Hashable, size_bytes: int, now_s: float) -> None:
        """Count a write."""
        began_s = max(self._free_at_s.get(writer, now_s), now_s)
        self._free_at_s[writer] = began_s + (_OVERHEAD_BYTES + size_bytes) / BYTES_PER_SECOND

    def add(self, node_id: NodeId, service: str, size_bytes: int, now_s: float) -> float:
        """Count a node's request, and return the seconds for which it has to wait.

        Each RPC service has a separate limit, so that a node with thousands of volumes can always
        report its tasks.

        Raises:
            Unavailable: the node has to wait too long; the message says for how long.
        """
        wait_s = self.wait_s((node_id, service), now_s)
        if wait_s > MAX_PAUSE_S:
            raise Unavailable(
                f"node {node_id} has reported too much in a short time: try again in"
                f" {wait_s + 1:.0f} s"
            )
        self.record((node_id, service), size_bytes, now_s)
        return wait_s
