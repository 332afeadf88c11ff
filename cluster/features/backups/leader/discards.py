"""Removes the default backups that `rules.discards` lets go; runs on the leader."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from cluster.errors import ClusterError
from cluster.features.backups.leader.removals import Removals
from cluster.features.backups.rules import discards
from cluster.model.volumes.discarded_data import DiscardedData
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.state_waits import wait_for_state
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore

LOOK_EVERY_S: Final = 20.0
"""A removal is noticed at once, and ``backups: 0`` or the return of a node within this time."""


async def remove_discarded(store: ClusterStore, removals: Removals, clock: Clock) -> None:
    """Remove such backups until cancelled."""

    def has_new_records(state: ClusterState) -> bool:
        return any(record not in known for record in _records(state))

    while True:
        known = _records(store.view())
        if await compute(partial(discards.has_work, store.view())):
            with log.warning_on(ClusterError, event="cannot free default backups"):
                await store.update(discards.tidy)
            await removals.expire(clock.now())
        await wait_for_state(store, has_new_records, limit_s=LOOK_EVERY_S)


def _records(state: ClusterState) -> Sequence[DiscardedData]:
    return state.cluster.discarded_data if state.cluster is not None else ()
