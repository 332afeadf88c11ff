"""Acts on wrong clocks that `cluster.rpc.cluster_clock` has found, and names them."""

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.model.messages.diagnosis import Finding, finding
from cluster.replication.driver import Driver
from cluster.rpc.cluster_clock import ClusterClock
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore

LOOK_EVERY_S: Final = 1.0
HAND_OVER_EVERY_S: Final = 5.0
"""Writes wait while the leader hands over, so an attempt that failed is not repeated at once."""


async def hand_over_if_wrong(
    clock: ClusterClock, store: ClusterStore, raft: Driver, attempts: Iterator[int]
) -> None:
    """Let another manager lead while this host's clock is wrong; a duty of the leader.

    Such a leader still decides by the cluster's time, but its TLS may refuse every new connection.
    `attempts` counts across terms, so that each attempt picks another successor. This matters
    because a successor with a slow disk hands the leadership back.
    """
    was_wrong = False
    while True:
        ahead_s = clock.host_ahead_s()
        if ahead_s and not was_wrong:
            log.error(
                "this host's clock is wrong, and nodes may be unable to connect: set it with NTP",
                ahead_s=round(ahead_s),
            )
        was_wrong = bool(ahead_s)
        successors = await _successors(clock, store.view(), raft) if ahead_s else []
        if successors:
            with contextlib.suppress(FailedPrecondition):  # it does not lead any more
                raft.transfer_leadership(successors[next(attempts) % len(successors)])
        if successors:
            await asyncio.sleep(HAND_OVER_EVERY_S)
        else:
            await next_period(LOOK_EVERY_S)


def with_clocks(
    found: Sequence[Finding], clock: ClusterClock, state: ClusterState
) -> list[Finding]:
    """Add findings about the wrong clocks of absent nodes, which the doctor cannot ask.

    Other findings about these nodes get the advice to check the clocks first.
    """
    texts = {}
    for node in state.nodes:
        if node.status.state == "ready":
            continue
        if ahead_s := clock.ahead_s(node.id):
            direction = "ahead of" if ahead_s > 0 else "behind"
            texts[node.id] = (
                f"its clock was {abs(ahead_s):.0f} s {direction} the cluster's when it last"
                " connected"
            )
    explained = set(texts)
    absent = {node.id for node in state.nodes if node.status.state != "ready"}
    if clock.is_doubtful and absent - {clock.own.node_id}:
        explained |= absent
        texts[clock.own.node_id] = (
            "its certificate was invalid by its clock when it started, and no node has connected"
            " since: the clock is wrong, unless the cluster was off for long"
        )
    advised = [
        replace(one, remedy=f"check the clocks first; if they are right: {one.remedy}")
        if one.node_id in explained and one.check in {"nodes", "certificates"}
        else one
        for one in found
    ]
    remedy = "synchronize the clocks with NTP; nodes then come back by themselves"
    wrong = (node for node in state.nodes if node.id in texts)
    return advised + [
        finding("error", "clock.wrong", node, texts[node.id], remedy) for node in wrong
    ]


async def _successors(clock: ClusterClock, state: ClusterState, raft: Driver) -> list[int]:
    """Return the Raft IDs of the other voters that respond, and have no clock known to be wrong."""
    # The voters are asked now, as a new leader has heard only from the nearest ones so far.
    able = (await raft.responding()).intersection(raft.conf.voters) - {raft.raft_id}
    return [
        node.manager_status.raft_id
        for node in state.nodes
        if node.manager_status is not None
        and node.manager_status.raft_id in able
        and not clock.ahead_s(node.id)
    ]
