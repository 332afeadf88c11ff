"""Decides which images ``stack down --rmi`` removes from the managers and from the nodes.

A prune keeps the images of all revisions. Here the user gives up those of one stack, so only
services, tasks, and other stacks with their data keep an image.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from cluster.commands.images.data_images import data_images
from cluster.model.images.image_origin import tagged_name
from cluster.model.images.pushed_image import PushedImage
from cluster.model.services.service import TaskSpec
from cluster.model.stack import plain_name
from cluster.model.tasks.hooks import images_of
from cluster.store.state import ClusterState
from stack.engine_api.built_images import run_name


class ImageRemoval(NamedTuple):
    """What to remove, and what not. Images are named as in the specs of services."""

    records: tuple[PushedImage, ...]  # to remove from the managers
    of_nodes: frozenset[str]  # to remove from the nodes
    buildable: frozenset[str]  # those of them that a node removes even if it has the only copy
    used: frozenset[str]  # all that must stay
    kept: tuple[str, ...]  # those of the user's names that stay


def plan_removal(
    state: ClusterState,
    pushed: Iterable[PushedImage],
    stack: str,
    images: Collection[str],
    built: Collection[str],
) -> ImageRemoval:
    """Plan the removal of the images that a stack has had under these names.

    `built` are those of the names that the stack's files can build.
    """
    names = set(map(tagged_name, images))
    used = frozenset(image for one in _staying(state, stack) for image in images_of(one) if image)
    of_data = data_images(state)
    used |= {one.image for one in of_data if one.stack != stack}
    used_digests = {_digest(image) for image in used} - {""}
    own = {
        *_images_of_revisions(state, stack),
        *(one.image for one in of_data if one.stack == stack),
    }
    former = {image for image in own if tagged_name(image) in names}
    former_digests = set(map(_digest, former))
    kept = {tagged_name(one) for one in former if one in used or _digest(one) in used_digests}
    pushed_names = names | set(map(run_name, names))
    records = []
    for record in pushed:
        is_stored_copy = record.is_stored and record.digest in former_digests
        if record.name not in pushed_names and not is_stored_copy:
            continue
        is_built_for_others = any(one.stack not in {"", stack} for one in record.builds)
        if record.digest in used_digests or is_built_for_others:
            kept.add(record.name)
        else:
            records.append(record)
    buildable = frozenset((*built, *map(run_name, built)))
    of_nodes = {*images, *buildable, *former, *(f"{one.name}@{one.digest}" for one in records)}
    return ImageRemoval(
        records=tuple(records),
        of_nodes=frozenset(of_nodes),
        buildable=buildable,
        used=used,
        kept=tuple(sorted(kept & names)),
    )


def _staying(state: ClusterState, stack: str) -> Iterator[TaskSpec]:
    """Yield what runs, and what a rollback of a service or of another stack would run."""
    for service in state.services:
        yield service.spec.task_template
        if service.previous_spec is not None:
            yield service.previous_spec.task_template
    yield from (task.spec for task in state.tasks if task.is_active)
    for revision in state.revisions:
        if plain_name(revision.stack) != stack:
            yield from (spec.task_template for spec in revision.services)


def _images_of_revisions(state: ClusterState, stack: str) -> Iterator[str]:
    revisions = (one for one in state.revisions if plain_name(one.stack) == stack)
    for spec in (spec for revision in revisions for spec in revision.services):
        yield from filter(None, images_of(spec.task_template))


def _digest(image: str) -> str:
    return image.partition("@")[2]
