"""Decides which of the images that `build` has built are pushed, and under which names.

A pushed build is what the stack's next deployment takes (`cluster.commands.images.image_choice`).
So an image for ``stack run`` gets a name of its own, on the engine as well as in the cluster.
"""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from stack.compose.builds import Build
from stack.compose.loader import Loaded
from stack.console.terminal import show_progress
from stack.deploy.images.image_digests import (
    Distribution,
    buildable_in,
    hides_registry,
)
from stack.deploy.images.registry_lookup import RegistryLookup
from stack.engine.client import EngineClient
from stack.engine.local_engine import LocalEngine
from stack.engine_api.built_images import run_name
from stack.errors import StackError
from stack.features.registry.push import check_server, push_images
from stack.translate.object_names import full_image


class Pushable(NamedTuple):
    """The images that a plain ``stack build`` pushes, and a warning about the others."""

    images: list[str]
    warnings: list[str]


def pushable_images(
    connect: Callable[[], EngineClient], loaded: Loaded, images: Sequence[str]
) -> Pushable:
    """Return the images that a cluster takes, except those that would hide a registry's image."""
    stack = loaded.compose.name
    try:
        client = connect()
        check_server(client, images)
        buildable = buildable_in(loaded.root, stack)
        lookup = RegistryLookup(client, stack)
        hiding = [name for name in images if hides_registry(name, buildable, lookup)]
    except StackError as error:
        warning = (
            f"nothing was pushed ({error}), so deployments will not use these images: push them "
            "with `stack build --push` or to a registry, or deploy with --build"
        )
        return Pushable([], [warning])
    warnings = [
        f"image {name} was not pushed, so deployments still take it from its registry: push it "
        "there, or run `stack build --push` to use this build instead"
        for name in hiding
    ]
    return Pushable([name for name in images if name not in hiding], warnings)


def renamed_for_run(builds: Sequence[Build], images: Collection[str]) -> tuple[Build, ...]:
    """Give the builds of `images` their names for ``stack run``; their bases keep their names."""
    return tuple(
        replace(build, image=run_name(build.image), tags=())
        if full_image(build.image) in images
        else build
        for build in builds
    )


def push_for_run(
    engine: LocalEngine,
    client: EngineClient,
    images: Sequence[str],
    renamed: Collection[str],
    stack: str,
) -> dict[str, Distribution]:
    """Push images under their names for ``stack run``, and return them by their own names.

    `renamed` are the full names of those that were built under such a name.
    """
    for image in images:
        if full_image(image) not in renamed:
            repository, _, tag = run_name(image).rpartition(":")
            engine.tag(image, repository, tag)
    pushed = push_images(engine, client, list(map(run_name, images)), show_progress, stack)
    return {image: pushed[run_name(image)] for image in images}
