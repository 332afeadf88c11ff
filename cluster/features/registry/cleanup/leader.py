"""Tells nodes which of their images are needed.

The leader confirms only the images that a node names, because a digest is all that a node needs to
fetch an image from the managers.
"""

from cluster.commands.images.awaited_images import awaited_digests
from cluster.commands.images.data_images import data_images
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.registry.storage.replication import (
    ImageReplication,
    digests_of_paths,
    rollback_templates,
    used_images,
)
from cluster.model.images.local_image import image_key
from cluster.model.messages.node_images import CleanupAnswer, CleanupQuestion
from cluster.model.tasks.hooks import images_of
from cluster.runtime.computation import compute
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore
from stack.engine_api.well_known import CLEANUP_LABEL


async def answer_node(
    store: ClusterStore, images: ImageReplication, question: CleanupQuestion
) -> CleanupAnswer:
    """Return which of a node's images are needed.

    Raises:
        NotLeader: this manager's state may be out of date.
    """
    state = await store.update(lambda tx: tx.state)
    if state.cluster is not None and state.cluster.spec.labels.get(CLEANUP_LABEL) == "off":
        return CleanupAnswer(is_off=True, needed=question.images)
    served = images.served_digests().difference(await images.files.incomplete())
    return await compute(lambda: _answer(state, images.files, served, question))


def _answer(
    state: ClusterState, files: ImageStore, served: set[str], question: CleanupQuestion
) -> CleanupAnswer:
    running = set(map(image_key, used_images(state).needed))
    # Tasks that have ended do not count, or a cron job would keep an image for each listed run.
    former = {image for template, _ in rollback_templates(state) for image in images_of(template)}
    former.update(one.image for one in data_images(state))
    kept = {*running, *map(image_key, former), *digests_of_paths(state)}
    kept.update(awaited_digests(state, files.named))
    needed = question.images & kept
    return CleanupAnswer(needed=needed, pullable=(needed & served) - running)
