"""Builds and pushes the images that a deployment lacks, as ``docker compose up`` builds them.

`stack.console.image_options` finds out which these are; `stack.cli.build` serves --build.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping

from stack.compose.builds import read_builds
from stack.compose.loader import Loaded
from stack.console.command_context import print_warnings
from stack.console.terminal import show_progress
from stack.deploy.build import build_images, why_not_built
from stack.deploy.image_digests import Distribution, Unbuilt
from stack.engine.client import EngineClient
from stack.engine.local_engine import LocalEngine, find_local_engine
from stack.errors import StackError
from stack.features.registry.push import push_images
from stack.translate.object_names import full_image


def supply_images(
    client: EngineClient, loaded: Loaded, lacking: Mapping[str, Unbuilt], judge: Callable[[], None]
) -> dict[str, Distribution]:
    """Bring images to the cluster, and return their digests; `judge` is called before any work.

    Raises:
        StackError: a missing image cannot be built here; nothing was pushed.
    """
    why = {image: why_not_built(client, image) for image in lacking}
    cannot = [(one, f"{one.text}, {why[image]}") for image, one in lacking.items() if why[image]]
    if errors := [text for one, text in cannot if one.kind == "missing"]:
        raise StackError("\n".join(errors))
    print_warnings(text for one, text in cannot if one.kind == "always")
    wanted = {image: one for image, one in lacking.items() if not why[image]}
    if not wanted:
        return {}
    engine = LocalEngine(find_local_engine(os.environ))
    built = {image for image, one in wanted.items() if one.kind != "local"}
    images = [one for one in wanted if one in built or _is_only_here(client, engine, one)]
    if not images:
        return {}
    judge()
    builds = read_builds(loaded.root, loaded.environment, lambda one: print_warnings([one]))
    for build in reversed(builds):  # each comes after its bases
        if full_image(build.image) in built:
            built |= set(map(full_image, build.bases.values()))
    for image in images:
        show_progress(f"{wanted[image].text}: it is {'built and ' * (image in built)}pushed")
        if "/" in image and wanted[image].kind != "always":
            print_warnings([f"deployments now take the pushed {image}, not that of its registry"])
    needed = [one for one in builds if full_image(one.image) in built]
    build_images(needed, engine.endpoint, show_progress)
    return push_images(engine, client, images, show_progress)


def _is_only_here(client: EngineClient, engine: LocalEngine, image: str) -> bool:
    """Whether the manager's image is this machine's, and other nodes may need it."""
    return engine.image_id(image) == client.image(image).get("Id") and len(client.nodes()) > 1
