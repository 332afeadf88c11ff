"""Applies the cluster's autolock to this manager's keys on disk, through `cluster.ca.node_lock`.

With autolock, the keys on disk are wrapped (encrypted) with the cluster's unlock key, so a manager
that restarts needs that key from a user.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from cluster.ca.node_lock import NodeLock
from cluster.replication.driver import Driver
from cluster.runtime.log import log
from cluster.store.transaction import ClusterStore


@dataclass
class Autolock:
    """Follows the cluster's unlock key; an interrupted change is completed after a restart."""

    _lock: NodeLock
    _log_on_disk: Driver
    _save_credentials: Callable[[], Awaitable[None]]  # writes the private key anew
    settled: asyncio.Event = field(default_factory=asyncio.Event)

    async def follow(self, store: ClusterStore) -> None:
        """Apply each change of the unlock key until cancelled; `store` must be up to date.

        `settled` is set once the key in the first state has been applied.

        Raises:
            FatalStorageError: the disk failed.
        """
        async with store.subscribe() as feed:
            if feed.start.cluster is not None:
                await self.apply(feed.start.cluster.unlock_key)
            self.settled.set()
            async for committed in feed:
                if (cluster := committed.state.cluster) is not None:
                    await self.apply(cluster.unlock_key)

    async def apply(self, unlock_key: str) -> None:
        """Wrap all keys on disk with the unlock key, or unwrap them if it is empty."""
        lock = self._lock
        is_new = unlock_key != lock.unlock_key
        if not is_new and not lock.is_changing:
            return
        if not unlock_key:
            await asyncio.to_thread(lock.begin_disabling)
        elif is_new or lock.wrapping_key is None:
            await asyncio.to_thread(lock.begin, unlock_key)
        await self._save_credentials()
        await self._log_on_disk.wrap_keys(with_new=is_new and bool(unlock_key))
        await asyncio.to_thread(lock.complete)
        log.info("keys on disk wrapped anew", locked=bool(unlock_key))
