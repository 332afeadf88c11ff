"""A manager that forwards requests to its leader."""

from collections.abc import AsyncGenerator

from cluster.api.local_node import LeaderRequired
from cluster.rpc.messages import ForwardPart, ForwardRequest
from cluster.store.transaction import ClusterStore
from tests.compat.memory_node import MemoryNode


class Follower(MemoryNode):
    """A manager whose leader gives one answer to everything."""

    answer: tuple[int, bytes] | None = None
    forwarded: ForwardRequest | None = None

    def store(self) -> ClusterStore:
        if self.answer is not None:
            raise LeaderRequired("another manager leads")
        return super().store()

    def replica(self) -> ClusterStore:
        return super().store()

    async def wait_leader(self) -> bool:
        return False

    async def forward(self, request: ForwardRequest) -> AsyncGenerator[ForwardPart]:
        assert self.answer is not None, request
        self.forwarded = request
        status, body = self.answer
        yield ForwardPart(status=status, headers=(("Content-Type", "application/json"),))
        if body:
            yield ForwardPart(body=body)
