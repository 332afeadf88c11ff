"""Records with each pushed image which services have got it, and which have given it up.

`cluster.commands.images.image_choice` learns from that which builds were rolled back. Every manager
follows its own copy of the state, and `replication` merges their records.
"""

import asyncio
from collections.abc import Iterable

from cluster.commands.images.image_choice import with_deployments
from cluster.features.registry.storage.image_store import ImageStore
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.runtime.task_group import TaskGroup
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore


async def follow_deployments(store: ClusterStore, files: ImageStore) -> None:
    """Record the images of all services, and then of each changed one, until cancelled.

    Recording never waits for the disk, as the next deployment must know about a rollback.
    """
    unsaved = asyncio.Event()
    async with store.subscribe() as feed, TaskGroup() as group:
        group.create_task(_keep_saving(files, unsaved), name="saving deployments")
        if _record(files, feed.start, feed.start.services):
            unsaved.set()
        async for committed in feed:
            items = (change.item for change in committed.changes)
            services = [item for item in items if isinstance(item, Service)]
            if _record(files, committed.state, services):
                unsaved.set()


def _record(files: ImageStore, state: ClusterState, services: Iterable[Service]) -> bool:
    """Update the records in memory, and return whether any has changed."""
    has_changes = False
    for service in services:  # one after the other, as a service may have changed twice
        stamped = list(with_deployments(files.named, service))
        stack = stack_of(service.spec.labels)
        if is_preview(state, stack):  # a record keeps few stamps, which are for the other stacks
            stamped = [record for record in stamped if record.last_built_for == stack]
        if changed := [record for record in stamped if not (record.token and files.is_full)]:
            files.merge_unsaved(changed)
            has_changes = True
    return has_changes


async def _keep_saving(files: ImageStore, unsaved: asyncio.Event) -> None:
    while True:
        await unsaved.wait()
        unsaved.clear()
        await files.save_if_possible()
