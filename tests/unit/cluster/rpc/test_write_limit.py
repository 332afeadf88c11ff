"""Nodes that report too much are slowed down or refused."""

import pytest

from cluster.errors import Unavailable
from cluster.model.ids import NodeId
from cluster.rpc.write_limit import BURST_S, BYTES_PER_SECOND, MAX_PAUSE_S, WriteLimit

NODE = NodeId("n")
COMMIT_S = 0.004
STATUS_BYTES = 400


def test_a_node_with_constantly_failing_tasks_is_slowed_down_and_not_refused() -> None:
    """It sends one report after the other; a refusal would end its session."""
    limit, now_s, pauses = WriteLimit(), 0.0, [0.0]
    while now_s < 600:
        pauses.append(limit.add(NODE, "Dispatcher", STATUS_BYTES, now_s))
        now_s += pauses[-1] + COMMIT_S
    assert 0 < max(pauses) < 0.02
    assert len(pauses) * (STATUS_BYTES + 4096) < (600 + BURST_S) * BYTES_PER_SECOND * 1.01


def test_concurrent_requests_beyond_the_limit_are_refused() -> None:
    limit, size = WriteLimit(), 100_000
    fitting = int((BURST_S + MAX_PAUSE_S) * BYTES_PER_SECOND / (size + 4096)) + 1
    pauses = [limit.add(NODE, "Dispatcher", size, 0.0) for _ in range(fitting)]
    assert sorted(pauses) == pauses
    assert MAX_PAUSE_S * 0.7 < pauses[-1] <= MAX_PAUSE_S
    with pytest.raises(Unavailable, match=r"node n has reported too much .* try again in 2 s"):
        limit.add(NODE, "Dispatcher", size, 0.0)
    assert limit.add(NODE, "Volumes", size, 0.0) == 0
    assert limit.add(NodeId("other"), "Dispatcher", size, 0.0) == 0
