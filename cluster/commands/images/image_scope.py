"""Decides which stacks use an image that a user has pushed to the cluster.

An image that an administrator has pushed is used by all stacks. One that was pushed with a deploy
token is used only by the stacks of that token, so no other stack runs it in place of a public one.
`image_choice` chooses among the images that a stack may use. `private_images` keeps a token from
running those of other stacks, and `token_scope` has its other limits.
"""

from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from functools import lru_cache

from msgspec.structs import replace

from cluster.commands.access.token_scope import denied
from cluster.commands.images.image_choice import ImageChoice, Purpose, choose_image
from cluster.commands.service_actions import with_image
from cluster.errors import PermissionDenied
from cluster.model.images.image_origin import repository
from cluster.model.images.pushed_image import Named, PushedImage
from cluster.model.placement import Placement
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import plain_name, stack_of
from cluster.model.tasks.hooks import images_of
from cluster.model.token import DeployToken
from cluster.store.previews import is_preview, previews_in
from cluster.store.state import ClusterState
from stack.engine_api.built_images import run_name
from stack.engine_api.packs import REPOSITORIES
from stack.engine_api.proxy import STACK as ENTRY


def choice_for(
    state: ClusterState, named: Named, image: str, stacks: Iterable[str], purpose: Purpose
) -> ImageChoice | None:
    """Choose among the images pushed under a name that all of `stacks` may use.

    If the name has a digest, that image is returned only if its digest matches. `stacks` are names
    or the patterns of a token. "" stands for services of no stack.
    """
    digest = image.partition("@")[2]
    stacks = tuple(stacks)

    def usable(name: str) -> list[PushedImage]:
        return [
            one for one in named(name) if all(_is_usable_by(state, one, stack) for stack in stacks)
        ]

    choice = choose_image(usable(image), purpose, usable(run_name(image)))
    return None if choice is None or digest not in {"", choice.image.digest} else choice


def pinned(
    state: ClusterState,
    named: Named,
    spec: ServiceSpec,
    token: DeployToken | None,
    former: ServiceSpec | None = None,
) -> ServiceSpec:
    """Give a service the digest of the image that a deploy token has pushed for its stack.

    Clients of the Engine API ask for a digest without naming a stack, so they get no digest for
    such an image. They then send only the tag, and no node finds the image by its tag.

    The client's `token` may look up only images with the names of its stacks. The spec is returned
    unchanged if the `former` spec has the same image.
    """
    is_unchanged = former is not None and former.image == spec.image
    if not spec.image or "@" in spec.image or is_unchanged:
        return spec
    stack = stack_of(spec.labels)
    choice = choice_for(state, named, spec.image, (stack,), Purpose(stack))
    if choice is None or not choice.image.token:
        return spec
    found = choice.image
    if token is not None and not _own_stack_prefix(token, repository(found.name)):
        return spec
    spec = with_image(spec, found.digest, found.platforms)
    placement = spec.task_template.placement or Placement()
    if not placement.platforms:
        placement = replace(placement, platforms=found.platforms)
    return replace(spec, task_template=replace(spec.task_template, placement=placement))


def is_open_to(token: DeployToken, state: ClusterState, image: PushedImage) -> bool:
    """Whether a token may know that an image was pushed, run it, and use its layers in others.

    That holds for the images of its stacks, and for those that an administrator has pushed for all
    stacks. A record that was stored before 0.5.0 has no stamp that tells such a push from a build,
    so there the name decides. No stamp can be added: one of a build would take the image from the
    other stacks that run it, and an explicit one would open it to all tokens.
    """
    if _is_of_own_stacks(token, state, image):
        return True
    if image.token or image.is_stored or not image.pushed_explicitly_at:
        return False
    return image.is_stamped_as_explicit or not owner_of_image(state, image.name)


def check_lookup(token: DeployToken, state: ClusterState, image: PushedImage) -> None:
    """Check that a token may learn the digest of an image that `is_open_to` it.

    An administrator's image must be named after the token's stacks, or have been built for or
    deployed to one of them. So a token cannot find the images for all stacks by guessing names.

    Raises:
        PermissionDenied: it may not.
    """
    if image.token:
        check_image_name(token, state, image.name)
    elif not _is_of_own_stacks(token, state, image):
        way_out = (
            f"write `image: {image.name}@DIGEST` with the digest that `stack image push` has "
            "printed, or have an administrator deploy the stack once"
        )
        raise _image_denied(token, repository(image.name), way_out)


def check_image_name(token: DeployToken, state: ClusterState, image: str) -> None:
    """Check that a token may look up a pushed image of this name, or raise PermissionDenied.

    The name has to begin with one of its stacks, as shop-web or shop/web does. If several stacks
    match, the longest decides: shop-admin-web belongs to shop-admin, if that is known and is no
    preview.
    """
    name = repository(image)
    own = _own_stack_prefix(token, name)
    if not own:
        way_out = (
            "its name has to begin with that of the stack (leave `image:` out beside `build:`)"
        )
        raise _image_denied(token, name, way_out)
    if len(own) < len(_ordinary_owner(state, name)):
        raise _other_stack_error(token, name)


def check_push(
    token: DeployToken, state: ClusterState, images: Iterable[PushedImage], image: str
) -> None:
    """Check that a token may push an image under this name, or raise PermissionDenied.

    The name must pass `check_image_name`. Also, no service of another ordinary stack may run an
    image of that name, unless that image was pushed for the token's stacks.
    """
    check_image_name(token, state, image)
    name = repository(image)
    if token.previews is not None and not _previews_in_name(token, state, name):
        way_out = "its name has to begin with that of a preview that exists"
        raise _image_denied(token, name, way_out)
    own = {
        one.digest
        for one in images
        if one.token
        and not one.is_stored
        and repository(one.name) == name
        and any(_is_usable_by(state, one, stack) for stack in token.stacks)
    }
    for service in state.services:
        user = stack_of(service.spec.labels)
        if token.covers(user) or is_preview(state, user):
            continue
        for running in images_of(service.spec.task_template):
            if repository(running.lower()) == name and running.partition("@")[2] not in own:
                raise _other_stack_error(token, name)


def preview_for_push(token: DeployToken, state: ClusterState, image: str, built_for: str) -> str:
    """Return the one preview for which a token for previews pushes an image, after `check_push`.

    The token's patterns may match ordinary stacks. So the image counts as a build for the preview
    that it is named after, is used by no other stack, and is removed with that preview.
    """
    previews = _previews_in_name(token, state, repository(image))
    return built_for if built_for in previews else max(previews, key=len)


def owner_of_image(state: ClusterState, image: str) -> str:
    """Return the stack that a pushed image belongs to, judged by its name; "" for none.

    That is the longest match among the stacks that exist, and those that a deploy token names.
    """
    previews = (stack.name for stack, _ in previews_in(state))
    return _longest_match(image, (*_ordinary_stacks(state), *previews))


def stacks_of_image(state: ClusterState, image: PushedImage) -> tuple[str, ...]:
    """Return the stacks that may use a pushed image, as the names or patterns of a token.

    The stored record of a token's push may have no stacks. Those of its token count then. If that
    was removed, only the stack to which the image belongs by its name may use it.
    """
    if not image.token:
        return ("*",)
    stacks = _stacks_of_push(state, image)
    return stacks or tuple(filter(None, (_ordinary_owner(state, image.name),)))


def with_stacks_of_tokens(
    state: ClusterState, images: Iterable[PushedImage]
) -> Iterator[PushedImage]:
    """Yield the records that lack their token's stacks, with them; they then outlast the token.

    An owner by name is never recorded: it changes with the state, and a merge cannot take it back.
    """
    for image in images:
        stacks = _stacks_of_push(state, image)
        if stacks != image.stacks:
            yield replace(image, stacks=stacks)


def _stacks_of_push(state: ClusterState, image: PushedImage) -> tuple[str, ...]:
    if image.stacks or not image.token:
        return image.stacks
    tokens = state.tokens.find("name", image.token)
    return tuple(sorted({stack for token in tokens for stack in token.stacks}))


def _is_of_own_stacks(token: DeployToken, state: ClusterState, image: PushedImage) -> bool:
    """Whether an image was pushed for a token's stacks, has run there, or is named after one."""
    stacks = {one.stack for one in image.builds} | {one.stack for one in image.deployments}
    if token.previews is not None:  # an image for the same pattern may be an ordinary stack's
        stacks.update(_stacks_of_push(state, image))
        is_of_preview = any(token.covers(stack) and is_preview(state, stack) for stack in stacks)
        return is_of_preview or image.token == token.name
    if image.token:
        stacks.update(stacks_of_image(state, image))
    if any(map(token.covers, stacks - {""})):
        return True
    if image.token:
        return any(_is_usable_by(state, image, stack) for stack in token.stacks)
    name = repository(image.name)
    if image.is_packs:
        return token.covers(name.removeprefix(REPOSITORIES))
    own = _own_stack_prefix(token, name)
    is_of_preview = any(is_preview(state, stack) for stack in stacks)
    owner = owner_of_image(state, name) if is_of_preview else _ordinary_owner(state, name)
    return bool(own) and not image.is_stored and len(own) >= len(owner)


def _is_usable_by(state: ClusterState, image: PushedImage, stack: str) -> bool:
    if not image.token:
        return True
    # `stack` may be a pattern itself. It matches only patterns that cover all that it covers.
    patterns = stacks_of_image(state, image)
    return stack not in {"", ENTRY} and any(fnmatchcase(stack, pattern) for pattern in patterns)


def _ordinary_owner(state: ClusterState, image: str) -> str:
    """Return `owner_of_image` as if there were no previews, which keep no name from any stack."""
    return _longest_match(image, _ordinary_stacks(state))


def _longest_match(image: str, stacks: Iterable[str]) -> str:
    name = repository(image)
    owners = (stack for stack in stacks if _begins_with_stack(name, stack.lower()))
    return max(owners, key=len, default="")


@lru_cache(maxsize=1)
def _ordinary_stacks(state: ClusterState) -> frozenset[str]:
    known = {stack_of(service.spec.labels) for service in state.services}
    known |= {plain_name(stack.name) for stack in state.stacks}
    known -= {stack.name for stack, _ in previews_in(state)}
    known |= {stack for token in state.tokens if token.previews is None for stack in token.stacks}
    return frozenset(known - {""})


def _own_stack_prefix(token: DeployToken, name: str) -> str:
    """Return the longest beginning of an image's name that is a stack of the token, "" for none.

    Names of images have no capital letters: shop-web is of stack Shop, too.
    """
    patterns = [stack.lower() for stack in token.stacks]
    for at in range(len(name), 0, -1):
        if at == len(name) or name[at] in "-_/":
            part = name[:at]
            if any(fnmatchcase(part, pattern) for pattern in patterns):
                return part
    return ""


def _previews_in_name(token: DeployToken, state: ClusterState, name: str) -> tuple[str, ...]:
    """Return the token's previews with whose names that of an image begins.

    Those that have ended do not count, as their removal may already be past the images.
    """
    living = (stack.name for stack, preview in previews_in(state) if not preview.has_ended)
    own = filter(token.covers, living)
    return tuple(stack for stack in own if _begins_with_stack(name, stack.lower()))


def _begins_with_stack(name: str, stack: str) -> bool:
    return name == stack or (name.startswith(stack) and name[len(stack)] in "-_/")


def _other_stack_error(token: DeployToken, name: str) -> PermissionDenied:
    """Return the refusal of a name that may be another stack's; it suggests another name."""
    own = _own_stack_prefix(token, name)
    other = f"{own}/{name[len(own) + 1 :] or 'app'}"
    if other == name:
        other = f"{name}-{own}"
    return _image_denied(token, name, f"it may belong to another stack; use `image: {other}`")


def _image_denied(token: DeployToken, name: str, way_out: str) -> PermissionDenied:
    return denied(token, f"use the pushed image {name}", way_out).with_code("image-denied")
