"""Records with each pushed image which services have got it, and which have given it up.

`cluster.commands.image_choice` learns from that which builds were rolled back. Every manager
follows its own copy of the state, and `replication` merges their records.
"""

from collections.abc import Iterable

from cluster.commands.image_choice import with_deployments
from cluster.errors import FailedPrecondition
from cluster.features.registry.storage.image_store import ImageStore
from cluster.log import log
from cluster.model.service import Service
from cluster.store.transaction import ClusterStore


async def follow_deployments(store: ClusterStore, files: ImageStore) -> None:
    """Record the images of all services, and then of each changed one, until cancelled."""
    async with store.subscribe() as feed:
        await _record(files, feed.start.services)
        async for committed in feed:
            items = (change.item for change in committed.changes)
            await _record(files, [item for item in items if isinstance(item, Service)])


async def _record(files: ImageStore, services: Iterable[Service]) -> None:
    has_changes = False
    for service in services:  # one after the other, as a service may have changed twice
        stamped = with_deployments(files.named, service)
        if changed := [record for record in stamped if not (record.token and files.is_full)]:
            files.merge_unsaved(changed)
            has_changes = True
    if not has_changes:
        return
    try:
        await files.merge(())
    except FailedPrecondition as error:  # they are in memory, and the next exchange saves them
        log.warning("cannot store the deployments of images", error=str(error))
