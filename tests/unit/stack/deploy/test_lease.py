"""The wait for the lock of a stack, in virtual time."""

from types import SimpleNamespace

import pytest

from stack.deploy.lease import StackLease
from stack.deploy.poller import Poller
from stack.errors import Conflict, EngineUnreachable, Unavailable

LOCKED = Conflict(409, "being deployed")
NO_LEADER = Unavailable(503, "no leader")


def acquire(*errors: Exception, wait_s: float = 600) -> StackLease:
    """Acquire the lease from a server that first answers with these errors."""
    left = list(errors)
    slept = []

    def lease_stack(*_: object) -> dict[str, str]:
        if left:
            raise left.pop(0)
        return {"Token": "t"}

    client = SimpleNamespace(lease_stack=lease_stack, use_lease=lambda _: None)
    poller = Poller(now=lambda: sum(slept), sleep=slept.append)
    return StackLease.acquire(client, "shop", "ann", wait_s=wait_s, poller=poller)


def test_the_wait_outlasts_a_change_of_leader() -> None:
    assert acquire(LOCKED, EngineUnreachable("gone"), NO_LEADER, LOCKED).is_held


def test_a_cluster_without_a_leader_is_not_waited_for_at_first_nor_for_ever() -> None:
    with pytest.raises(Unavailable):
        acquire(NO_LEADER)
    with pytest.raises(Unavailable):
        acquire(LOCKED, *[NO_LEADER] * 100, wait_s=10)
