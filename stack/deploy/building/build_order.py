"""Chooses the builds that some images need, and puts them in order.

A *base* of a build is an image of the same project that it is made from: a ``service:`` context, or
the image of a service in ``depends_on`` that its Dockerfile names. A base is always built again, as
the engine's copy may be old. `stack.deploy.building.dockerfile` reads the names.
"""

from collections.abc import Iterable, Mapping, Sequence
from graphlib import TopologicalSorter
from typing import Final

from msgspec.structs import replace

from stack.compose.builds import Build
from stack.deploy.building.dockerfile import read_dockerfile
from stack.translate.object_names import full_image

_IMAGE_CONTEXT: Final = "docker-image://"


def with_bases(builds: Sequence[Build], images: Iterable[str]) -> tuple[Build, ...]:
    """Return the builds of `images` and of their bases, each after its bases and dependencies."""
    known = {full_image(build.image): build for build in builds}
    chosen: dict[str, Build] = {}
    waiting = list(images)
    while waiting:
        image = full_image(waiting.pop())
        if image not in known or image in chosen:
            continue
        build = known[image]
        parents = _parents(build)
        if parents is None:  # any dependency may be a base
            waiting += build.dependencies
        chosen[image] = replace(build, parents=parents or ())
        waiting += chosen[image].base_images
    return _in_order({image: chosen[image] for image in known if image in chosen})


def _parents(build: Build) -> tuple[str, ...] | None:
    """Return the dependencies that a build names; None if its Dockerfile cannot be read."""
    dockerfile = read_dockerfile(build) if build.dependencies else None
    if dockerfile is None:
        return None
    contexts = (place or "" for place in build.additional_contexts.values())
    named = {
        full_image(one.removeprefix(_IMAGE_CONTEXT)) for one in (*dockerfile.images, *contexts)
    }
    return tuple(image for image in build.dependencies if full_image(image) in named)


def _in_order(builds: Mapping[str, Build]) -> tuple[Build, ...]:
    """Sort builds, which are given by the full names of their images.

    Services that share images can depend on each other in a circle of images. So the weakest reason
    for an order is applied last, and left out where it would close a circle.
    """
    contexts = {image: tuple(build.bases.values()) for image, build in builds.items()}
    parents = {image: build.parents for image, build in builds.items()}
    dependencies = {image: build.dependencies for image, build in builds.items()}
    earlier: dict[str, list[str]] = {image: [] for image in builds}
    for reasons in (contexts, parents, dependencies):
        for image, others in reasons.items():
            for other in map(full_image, others):
                if other in builds and not _comes_after(earlier, other, image):
                    earlier[image].append(other)
    order = TopologicalSorter(dict.fromkeys(builds, ()))  # otherwise as in the file
    for image, before in earlier.items():
        order.add(image, *before)
    return tuple(builds[image] for image in order.static_order())


def _comes_after(earlier: Mapping[str, Sequence[str]], image: str, other: str) -> bool:
    """Whether `image` is `other`, or has to wait for it."""
    seen = set()
    waiting = [image]
    while waiting:
        one = waiting.pop()
        if one not in seen:
            seen.add(one)
            waiting += earlier[one]
    return other in seen
