"""Deletes off-site snapshots, for a user or as they are no longer kept; runs on the leader.

`offsite` sees to it that nothing else uses the repository meanwhile, and says what a *line* is.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from cluster.errors import ClusterError, FailedPrecondition
from cluster.features.backups.leader.repositories import Repositories
from cluster.features.backups.rules import offsite as rules
from cluster.features.backups.rules.offsite_retention import (
    choose_to_delete,
    peer_names,
    unkept_snapshots,
)
from cluster.features.volumes.leader.transfers import Report
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import (
    CLUSTER,
    Offsite,
)
from cluster.runtime.clock import Clock
from cluster.store.transaction import ClusterStore

PRUNE_EVERY_S: Final = 24 * 3600.0


class OffsiteDeletions:
    """Deletes snapshots while this manager leads."""

    def __init__(self, store: ClusterStore, repositories: Repositories, clock: Clock) -> None:
        self._store = store
        self._repositories = repositories
        self._clock = clock
        self._pruned_s: defaultdict[str, float] = defaultdict(lambda: -PRUNE_EVERY_S)
        self._times: dict[str, set[int]] = {}  # of the snapshots, by volume, as last listed

    async def delete(self, name: str, wanted: Sequence[str], report: Report) -> None:
        """Delete the snapshots that `choose_to_delete` returns."""
        setting = rules.the_offsite(self._store.view(), writes=True)
        await self.pause_if_replaced(setting)
        restic = self._repositories.restic(setting.destination, name)
        found = await restic.snapshots()
        chosen = choose_to_delete(self._store.view(), name, found, wanted)
        await restic.unlock()
        await restic.forget(chosen, prunes=True)
        self._times.pop(name, None)
        if found[-1] in chosen and name in setting.saved:  # the record is of the newest
            left_at = [snapshot.at for snapshot in found if snapshot not in chosen]
            at = max(left_at, default=0)
            await self._store.update(
                lambda tx: rules.note(tx, setting.destination.url, name, at=at)
            )
        report(f"deleted {len(chosen)} of {len(found)} snapshots")

    async def pause_if_replaced(self, setting: Offsite) -> None:
        """Pause and raise if the destination has a newer line, which a restored cluster writes."""
        found = await self._repositories.restic(setting.destination, CLUSTER).snapshots()
        if any(snapshot.line > setting.line for snapshot in found):
            await self._store.update(lambda tx: rules.pause(tx, is_replaced=True))
            raise FailedPrecondition("a cluster that was restored from here writes there now")

    async def forget(
        self, setting: Offsite, name: str, line: Timestamp, *, is_ordered: bool
    ) -> None:
        """Forget the snapshots that are no longer kept, and prune their data once a day.

        A backup that a user has ordered never prunes, as the pruning could still run when another
        manager leads.
        """
        now_s = self._clock.monotonic_s()
        prunes = not is_ordered and now_s - self._pruned_s[name] >= PRUNE_EVERY_S
        if prunes and name != CLUSTER:
            await self.pause_if_replaced(setting)
        restic = self._repositories.restic(setting.destination, name)
        found = await restic.list_again()
        peers = peer_names(self._store.view(), name)
        of_peers = [await self._times_of(setting, peer) for peer in peers]
        state = self._store.view()
        present = rules.offsite_of(state)
        if present is None or present.destination.url != setting.destination.url:
            return
        now = self._clock.now()
        unkept = unkept_snapshots(state, name, found, line=line, of_peers=of_peers, now=now)
        await restic.forget(unkept, prunes=prunes)
        self._times[name] = {snapshot.at for snapshot in set(found) - set(unkept)}
        if prunes:
            self._pruned_s[name] = now_s

    async def _times_of(self, setting: Offsite, name: str) -> set[int]:
        """Return the times of a volume's snapshots; a repository that cannot be read has none."""
        newest_at = rules.saved_of(self._store.view(), name).at
        if newest_at and name not in self._times:
            self._times[name] = set()
            with suppress(ClusterError):
                found = await self._repositories.restic(setting.destination, name).snapshots()
                self._times[name] = {snapshot.at for snapshot in found}
        return {*self._times.get(name, ()), newest_at - newest_at % SECOND_NS}
