"""Removes images from the local engine that nothing uses and that can be pulled again.

An image stays if the leader names it, or if a container uses it, running or not. Containers of
tasks that have ended do not count, and are removed along with their image. Images that were built,
imported or loaded on this node stay too, named or not, as there may be no other copy. The
exception is an image that the order names as one that its project can build again.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable
from functools import partial

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, FailedPrecondition, NotFound
from cluster.executor.disks import engine_directories, measure
from cluster.executor.images.spare_room import use_spare_if_full
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.model.ids import ClusterId
from cluster.model.images.image_origin import CONTAINERD_STORE, repository
from cluster.model.images.local_image import LocalImage, image_key, local_image
from cluster.model.messages.node_images import ImagesOrder, ImagesReport
from cluster.model.spec_struct import Json


def unused_images(
    listed: Iterable[Json],
    containers: Iterable[Json],
    used: Collection[str],
    was_pulled: Callable[[str, str], bool],
    *,
    has_containerd_store: bool,
) -> list[LocalImage]:
    """Return the images that can be removed.

    `used` are names that services and kept revisions have for images. With `has_containerd_store`
    the engine gives digests to all named images, wherever they are from.
    """
    in_containers = {one.get("ImageID") for one in containers}
    keys = set(map(image_key, used))
    found = []
    for image in map(local_image, listed):
        origins = () if has_containerd_store else {repository(one) for one in image.digests}
        is_in_registry = bool(image.tags or image.digests) and all(
            "@" in name or repository(name) in origins or was_pulled(name, image.id)
            for name in image.tags
        )
        if is_in_registry and image.id not in in_containers and keys.isdisjoint(image.keys):
            found.append(image)
    return found


async def clean_up(
    engine: Engine,
    order: ImagesOrder,
    was_pulled: Callable[[str, str], bool],
    cluster_id: ClusterId,
) -> ImagesReport:
    """Count the images of the engine, and remove unused ones if the order says so."""
    try:
        info = await engine.info()
        listed = await engine.list_images()
        containers = await engine.list_containers({})
    except ClusterError as error:
        return ImagesReport(error=str(error))
    store = {value for _, value in info.get("DriverStatus") or ()}
    ended = [one for one in containers if is_of_ended_task(one, cluster_id)]
    buildable = set(map(image_key, order.buildable))
    unused_but = partial(
        unused_images,
        listed,
        [one for one in containers if not is_of_ended_task(one, cluster_id)],
        was_pulled=lambda name, image_id: (
            image_key(name) in buildable or was_pulled(name, image_id)
        ),
        has_containerd_store=CONTAINERD_STORE in store,
    )
    unused = unused_but(order.used)
    spare = {key for one in unused_but({*order.used} - {*order.spare}) for key in one.keys}
    directories = engine_directories(info)
    before = await asyncio.to_thread(measure, directories)
    removed = []
    problem = ""
    named = set(map(image_key, order.remove))
    for image in (one for one in unused if order.prune or one.keys & named):
        try:
            if await remove_with_containers(engine, image, ended):
                removed.append(image)
        except ClusterError as error:
            problem = f"cannot remove {image.names[0]}: {error}"
    after = await asyncio.to_thread(measure, directories)
    freed = sum(disk.free_bytes for disk in after) - sum(disk.free_bytes for disk in before)
    return ImagesReport(
        images=len(listed) - len(removed),
        unused=len(unused) - len(removed),
        removed=tuple(one.names[0] for one in removed),
        free_bytes=min((disk.free_bytes for disk in after), default=0),
        freed_bytes=max(0, freed) if removed else 0,
        error=problem,
        spare=tuple(name for name in order.spare if image_key(name) in spare),
    )


async def remove_with_containers(engine: Engine, image: LocalImage, ended: Iterable[Json]) -> bool:
    """Remove an image and the `ended` containers that have it; False if another one has it too."""
    await asyncio.to_thread(use_spare_if_full, await engine.root_directory())
    try:
        for container in (one for one in ended if one.get("ImageID") == image.id):
            await engine.remove_ended(container["Id"])
        for name in image.names:
            await engine.remove_image(name)
        # A tag takes along only the digests of its own repository.
        for name in sorted(set(image.digests).difference(image.names)):
            with contextlib.suppress(NotFound):
                await engine.remove_image(name)
    except FailedPrecondition, NotFound:  # a container or a user was faster
        return False
    return True


def is_of_ended_task(container: Json, cluster_id: ClusterId) -> bool:
    """Whether a listed container is that of a task of this cluster, and has ended."""
    is_ours = (container.get("Labels") or {}).get(CLUSTER_LABEL) == cluster_id
    return is_ours and container.get("State") in {"exited", "dead"}
