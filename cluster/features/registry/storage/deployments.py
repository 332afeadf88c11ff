"""Records with each pushed image which services have got it, and which have given it up.

`cluster.commands.images.image_choice` learns from that which builds were rolled back. Every manager
follows its own copy of the state, and `replication` merges their records.
"""

from collections.abc import Iterable

from cluster.commands.images.image_choice import with_deployments
from cluster.errors import FailedPrecondition
from cluster.features.registry.storage.image_store import ImageStore
from cluster.model.service import Service
from cluster.model.stack import stack_of
from cluster.runtime.log import log
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore


async def follow_deployments(store: ClusterStore, files: ImageStore) -> None:
    """Record the images of all services, and then of each changed one, until cancelled."""
    async with store.subscribe() as feed:
        await _record(files, feed.start, feed.start.services)
        async for committed in feed:
            items = (change.item for change in committed.changes)
            services = [item for item in items if isinstance(item, Service)]
            await _record(files, committed.state, services)


async def _record(files: ImageStore, state: ClusterState, services: Iterable[Service]) -> None:
    has_changes = False
    for service in services:  # one after the other, as a service may have changed twice
        stamped = list(with_deployments(files.named, service))
        stack = stack_of(service.spec.labels)
        if is_preview(state, stack):  # a record keeps few stamps, which are for the other stacks
            stamped = [record for record in stamped if record.last_built_for == stack]
        if changed := [record for record in stamped if not (record.token and files.is_full)]:
            files.merge_unsaved(changed)
            has_changes = True
    if not has_changes:
        return
    try:
        await files.merge(())
    except FailedPrecondition as error:  # they are in memory, and the next exchange saves them
        log.warning("cannot store the deployments of images", error=str(error))
