"""Gives the images that a preview builds names of their own, for `stack.translate.preview`.

A build under production's name would replace that tag on the building engine and in the cluster.
So the image of a service becomes STACK-SERVICE:preview-SERVICE, wherever the project names it.
"""

from collections.abc import Collection
from collections.abc import Mapping as AbstractMapping
from typing import Final, NamedTuple

from stack.compose.tree import Mapping, Node, Scalar
from stack.translate.object_names import full_image
from stack.translate.preview import Changes

_LONGEST_TAG: Final = 128  # of the distribution specification
_IMAGE_CONTEXT: Final = "docker-image://"
_OUTPUTS: Final = ("tags", "cache_to")
"""The keys of ``build`` that write under further names."""


class Built(NamedTuple):
    """The service that builds an image, and the image's name in the preview."""

    service: str
    image: str


def built_images(root: Mapping, stack: str, projects: Collection[str]) -> dict[str, Built]:
    """Return what a preview builds, by each full name that the files may have for it.

    These are ``image``, the build's ``tags``, and for a service without ``image`` the name that it
    gets in each of `projects`, the names under which the files are deployed otherwise.
    """
    found: dict[str, Built] = {}
    tagged: dict[str, Built] = {}
    for name, entry in root.entries_at("services").items():
        service = entry.value
        if service.map_at("build") is None:
            continue
        images = [service.text_at("image")]
        if not service.text_at("image"):
            images = [f"{project}-{name}".lower() for project in (stack, *projects)]
        own = Built(name, _own_image(stack, name))
        built = found.get(full_image(images[0]), own)  # services may build the same image
        for image in images:
            found.setdefault(full_image(image), built)
        for tag in service.below("build").texts_at("tags"):
            tagged.setdefault(full_image(tag), built)
    return tagged | found


def _own_image(stack: str, service: str) -> str:
    """Return the name of a preview's image.

    The service web of shop-admin and the service admin-web of shop have the same repository. The
    tag keeps them apart, whether one of these stacks is a preview or both are.
    """
    tag = f"preview-{service}"[:_LONGEST_TAG]
    return f"{stack}-{service}:{tag}".lower()


def with_own_images(
    root: Mapping,
    stack: str,
    built: AbstractMapping[str, Built],
    in_dockerfiles: AbstractMapping[str, Collection[str]],
    changes: Changes,
) -> Mapping:
    """Return a project that builds and runs the `built` images under their new names.

    `in_dockerfiles` has the images that the Dockerfile of each service names.
    """

    def renamed(container: Mapping, image: str) -> Mapping:
        own = built.get(full_image(image)) if image else None
        if own is None:
            return container
        if container.text_at("image"):
            changes.add("its own", f"{own.image} for {image}")
        if container.text_at("pull_policy") != "build":  # no registry has the new name
            container = container.without("pull_policy")
        return container.with_values({"image": own.image})

    def service(name: str, node: Mapping) -> Mapping:
        image = node.text_at("image")
        if not image and node.map_at("build") is not None:
            image = f"{stack}-{name}".lower()
        node = renamed(node, image)
        node = node.change_maps("pre_start.*", lambda step: renamed(step, step.text_at("image")))
        if any(node.below("build").items_at(key) for key in _OUTPUTS):
            changes.add("no further tags or exported cache for the build of", name)
        others = {key: one for key, one in built.items() if one.image != node.text_at("image")}
        named = in_dockerfiles.get(name, ())
        return node.change_maps("build", lambda build: _build(build, others, named))

    return root.change_services(service)


def _build(build: Mapping, others: AbstractMapping[str, Built], named: Collection[str]) -> Mapping:
    """Make a build start from the preview's `others`, where its Dockerfile has `named` them."""
    given = build.entries_at("additional_contexts")
    contexts: dict[str, object] = {}
    for image in sorted(named):
        if image not in given and full_image(image) in others:
            contexts[image] = f"service:{others[full_image(image)].service}"
    for key, entry in given.items():
        contexts[key] = _context(entry.value, others)
    build = build.without(*_OUTPUTS)
    return build.with_values({"additional_contexts": contexts}) if contexts else build


def _context(place: Node, others: AbstractMapping[str, Built]) -> Node:
    if not place.text.startswith(_IMAGE_CONTEXT):
        return place
    base = others.get(full_image(place.text.removeprefix(_IMAGE_CONTEXT)))
    return place if base is None else Scalar(f"service:{base.service}", place.mark)
