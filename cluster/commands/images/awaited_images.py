"""Finds the pushed images that no service has now, but that a later command will need.

The managers may have the only copies, so no cleanup removes them. `data_images` has further ones.
"""

from collections.abc import Iterable, Iterator

from cluster.commands.images.data_images import data_images
from cluster.commands.images.image_choice import Purpose, awaited_builds
from cluster.commands.images.image_scope import choice_for
from cluster.commands.stack_revisions import has_services
from cluster.model.images.image_origin import repository
from cluster.model.images.pushed_image import Named, PushedImage
from cluster.model.stack import is_archived, plain_name
from cluster.store.state import ClusterState


def awaited_digests(state: ClusterState, named: Named) -> Iterator[str]:
    """Yield the images that running services, and those with data or a profile, would get next.

    The profiles of a removed stack count as long as it has data.
    """
    yield from awaited_builds(named, state.services)
    wanted = {(one.stack, one.image.partition("@")[0]) for one in data_images(state)}
    with_data = {stack for stack, _ in wanted}
    for stack in (one for one in state.stacks if one.profile_images):
        name = plain_name(stack.name)
        is_down_with_data = name in with_data and not has_services(state, name)
        if is_down_with_data or not is_archived(stack.name):
            wanted.update((name, image) for image in stack.profile_images)
    for name, image in wanted:
        if "@" in image:
            yield image.partition("@")[2]
            continue
        for is_run in (False, True):
            purpose = Purpose(name, is_run=is_run)
            if choice := choice_for(state, named, image, (name,), purpose):
                yield choice.image.digest


def last_explicit_pushes(records: Iterable[PushedImage]) -> set[str]:
    """Return the digest that each user has last pushed to each repository for no particular stack.

    No project can build such an image again, and the managers may not know the file that names it.
    So only a prune removes it.
    """
    pushes = (one for one in records if one.is_kept and not one.is_stored)
    explicit = (one for one in pushes if one.pushed_explicitly_at)
    in_order = sorted(explicit, key=lambda one: one.pushed_explicitly_at)
    return set({(repository(one.name), one.token): one.digest for one in in_order}.values())
