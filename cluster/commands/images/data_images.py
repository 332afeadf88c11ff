"""Remembers the images of removed services for as long as their data exists.

A database may be unable to open its files with another image, and revisions last only a day after
``stack down``. So cleanups keep these *data images*, and a database returns to them.
"""

from collections.abc import Collection, Iterable
from typing import Final

from msgspec.structs import replace

from cluster.model.images.data_image import DataImage
from cluster.model.images.image_origin import tagged_name
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import images_of
from cluster.model.tasks.volume_mounts import is_temporary, mounts_of, volumes_of_service
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

MAX_DATA_IMAGES: Final = 1000
"""Beyond this number, records without data are dropped, and then the oldest ones."""

_MAX_VOLUMES: Final = 16
"""A record names no more, as a service may have a volume for each of many replicas."""


def data_images(state: ClusterState) -> list[DataImage]:
    """Return the images of the removed services whose data still exists, the oldest first."""
    records = state.cluster.data_images if state.cluster is not None else ()
    return _with_data(state, (one for one in records if not state.service_by_name(one.service)))


def remember_image(tx: Transaction, service: Service) -> None:
    """Record the images of a service that is being removed, if it may have data.

    A service whose atomic deployment has not succeeded leaves an earlier record as it is, as its
    own image may be the one that cannot open the data.
    """
    cluster = tx.state.cluster
    stack = stack_of(service.spec.labels)
    if cluster is None or not stack or is_preview(tx.state, stack):
        return
    name = service.spec.name
    if _is_on_trial(tx.state, service) and any(one.service == name for one in cluster.data_images):
        return
    records = [one for one in cluster.data_images if one.service != name]
    if _written_volumes(service) or any(home.service == name for home in cluster.path_homes):
        images = dict.fromkeys(filter(None, images_of(service.spec.task_template)))
        records += (image_record(service, image) for image in images)
    if len(records) > MAX_DATA_IMAGES:
        records = _with_data(tx.state, records)[-MAX_DATA_IMAGES:]
    _store(tx, records)


def image_record(service: Service, image: str) -> DataImage:
    """Return the record of one of a service's images."""
    placement = service.spec.task_template.placement
    return DataImage(
        stack=stack_of(service.spec.labels),
        service=service.spec.name,
        image=image,
        platforms=placement.platforms if placement is not None else (),
        volumes=_written_volumes(service),
    )


def forget_images(tx: Transaction, stack: str, images: Collection[str]) -> None:
    """Drop the records of a stack's images with these names, which a user removes."""
    names = set(map(tagged_name, images))
    records = tx.state.cluster.data_images if tx.state.cluster is not None else ()
    _store(
        tx, [one for one in records if one.stack != stack or tagged_name(one.image) not in names]
    )


def _is_on_trial(state: ClusterState, service: Service) -> bool:
    """Whether a service was created by a deployment that is going back, or is atomic."""
    stack = state.stack_by_name(stack_of(service.spec.labels))
    rollout = stack.rollout if stack is not None else None
    if rollout is None or not rollout.is_pending:
        return False
    if rollout.on_failure != "atomic" and rollout.state == "under way":
        return False
    return not rollout.former or service.meta.created_at >= rollout.began_at


def _written_volumes(service: Service) -> tuple[str, ...]:
    """Return the volumes that a service writes to, also those of other drivers."""
    mounts = [one for one in mounts_of(service.spec.task_template) if one.type == "volume"]
    written = {one.source for one in mounts if not one.read_only and not is_temporary(one)}
    only_read = {one.source for one in mounts} - written
    names = (volumes_of_service(service) - only_read) | written
    return tuple(sorted(name for name in names if name and "{{" not in name)[:_MAX_VOLUMES])


def _with_data(state: ClusterState, records: Iterable[DataImage]) -> list[DataImage]:
    cluster = state.cluster
    if cluster is None:
        return []
    reported = (volume.name for node in state.nodes for volume in node.volumes or ())
    volumes = {*cluster.volume_homes, *reported}
    with_paths = {home.service for home in cluster.path_homes if home.is_used}
    return [
        one for one in records if one.service in with_paths or volumes.intersection(one.volumes)
    ]


def _store(tx: Transaction, records: list[DataImage]) -> None:
    cluster = tx.state.cluster
    if cluster is not None and tuple(records) != cluster.data_images:
        tx.update(replace(cluster, data_images=tuple(records)))
