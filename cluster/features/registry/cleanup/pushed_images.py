"""Removes pushed images from the disk of a manager that wants room."""

from cluster.features.registry.cleanup.node import Ask
from cluster.features.registry.cleanup.rules import PUSHED_SHARE, Pressure, expendable_pushes
from cluster.features.registry.storage.image_store import ImageStore
from cluster.model.messages.node_images import CleanupQuestion
from cluster.runtime.clock import Clock


async def remove_pushed_images(
    files: ImageStore, ask: Ask, clock: Clock, pressure: Pressure
) -> None:
    """Remove unneeded images before their week is over, if this manager wants room.

    The other managers follow with the next exchange of records.
    """
    expendable = expendable_pushes(files.images, clock.now())
    if not expendable:
        return
    if pressure == "none" and await files.share_of_limit() < PUSHED_SHARE:
        return
    digests = frozenset(record.digest for record in expendable)
    answer = await ask(CleanupQuestion(images=digests))
    unneeded = digests - answer.needed
    expendable = expendable_pushes(files.images, clock.now())  # one may have been pushed again
    await files.remove(record for record in expendable if record.digest in unneeded)
    await files.sweep()
    await files.save_if_possible()
