"""``stack build``, and --build of other commands: build a project's images, and push them.

Without --build, a deployment builds only the images that the cluster lacks, as ``docker compose
up`` does. `stack.console.image_options` finds out which images these are.
"""

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache

import click

from stack.check.refusals import misnamed_images
from stack.cli.built_images import Pushable, push_for_run, pushable_images, renamed_for_run
from stack.cli.deployable import deployable
from stack.compose.builds import Build, read_builds
from stack.compose.loader import Loaded
from stack.console.command_context import api_client, print_warnings
from stack.console.image_options import ImageOptions, StackPinning
from stack.console.project import ProjectOptions, load_project, project_options
from stack.console.terminal import show_progress
from stack.deploy.build import build_images, images_without_registry, pin_images, why_not_built
from stack.deploy.image_digests import Distribution, Unbuilt, image_of
from stack.deploy.plan_file import PlanFile, check_plan
from stack.deploy.stack_reader import read_stack
from stack.deploy.trial import try_stack
from stack.engine.client import EngineClient
from stack.engine.local_engine import LocalEngine, find_local_engine
from stack.errors import ComposeError, EngineError, StackError
from stack.features.registry.push import as_if_pushed, check_server, push_images
from stack.translate.object_names import full_image
from stack.translate.stack_spec import StackSpec


@click.command()
@click.argument("stack", required=False, default="")
@project_options
@click.option(
    "--push/--no-push",
    default=None,
    help="Fail unless all images are pushed to the cluster, or push none.",
)
@click.pass_context
def build(ctx: click.Context, stack: str, *, project: ProjectOptions, push: bool | None) -> None:
    """Build the images of a compose project with the Docker Engine on this machine.

    The images are pushed to the cluster, and the stack's next deployment uses them. A warning says
    if that is not possible.

    Services with 'build:' and no 'image:' get the image STACK-SERVICE. Docker's client does the
    build. Set $STACK_BUILD_HOST to build on a different Docker Engine.
    """
    loaded = load_project(project, stack, builds=True)
    if misnamed := "\n".join(misnamed_images(loaded.root)):
        raise ComposeError(misnamed)
    builds = loaded.builds
    connect = cache(lambda: api_client(ctx))
    names = [one.image for one in builds]
    pushable = Pushable(names if push else [], [])
    if push is None and builds:
        pushable = pushable_images(connect, loaded, names)
    if pushable.images:
        engine = _build_for(connect(), builds)
        push_images(engine, connect(), pushable.images, show_progress, loaded.compose.name)
    else:
        build_images(builds, find_local_engine(os.environ), show_progress)
    print_warnings(pushable.warnings)


def built_stack(
    client: EngineClient,
    project: ProjectOptions,
    stack: str,
    images: ImageOptions,
    *,
    is_dry: bool,
    plan: PlanFile | None = None,
    judge: Callable[[EngineClient, StackSpec], object] = try_stack,
) -> StackSpec:
    """Load a project, build its images, push them unless `is_dry`, and return it with the digests.

    An image that this machine's engine has and no registry has is pushed too, except with
    ``--resolve-image never``. `judge` is called before the build, and may raise to prevent it.

    Raises:
        StackError: `plan` does not fit; nothing was pushed.
    """
    loaded = load_project(project, stack, builds=True)
    wanted = deployable(loaded, lambda: client, strict=project.strict)
    used = {full_image(image_of(one)) for one in wanted.services}
    builds = _with_bases(loaded.builds, set(used))
    if not builds:
        return wanted
    judge(client, wanted)
    names = [one.image for one in builds]
    engine = _build_for(client, renamed_for_run(builds, used) if images.is_for_run else builds)
    if images.resolve != "never":
        local = [name for name in images_without_registry(wanted, names) if engine.has(name)]
        names += [name for name in local if _is_of_no_registry(client, name, wanted.name)]
    if images.is_for_run:
        return pin_images(wanted, push_for_run(engine, client, names, used, wanted.name))
    if is_dry:
        return pin_images(wanted, as_if_pushed(engine, client, names))
    if plan is not None:  # before the push, as later deployments take what was pushed last
        foreseen = pin_images(wanted, as_if_pushed(engine, client, names))
        observed = read_stack(client, foreseen)
        check_plan(plan, StackPinning(images, client).pinned(foreseen, observed), observed)
    return pin_images(wanted, push_images(engine, client, names, show_progress, wanted.name))


def _build_for(client: EngineClient, builds: tuple[Build, ...]) -> LocalEngine:
    """Check that the cluster accepts the images' names, build the images, and return the engine."""
    check_server(client, [build.image for build in builds])
    endpoint = find_local_engine(os.environ)
    build_images(builds, endpoint, show_progress)
    return LocalEngine(endpoint)


def _is_of_no_registry(client: EngineClient, image: str, stack: str) -> bool:
    """Whether no outside registry has an image, and the cluster would accept a push of it."""
    with suppress(EngineError):  # no registry has it
        if not client.distribution(image, stack=stack).get("IsPushed"):
            return False
    with suppress(EngineError):  # a deploy token may push only images of its stacks
        check_server(client, [image])
        return True
    return False


def supply_images(
    client: EngineClient,
    loaded: Loaded,
    lacking: Mapping[str, Unbuilt],
    judge: Callable[[], None],
    *,
    is_for_run: bool = False,
) -> dict[str, Distribution]:
    """Build and push the images that the cluster lacks, and return their digests.

    An image of the kind "local" is pushed as it is. `judge` is called before any work, and may
    raise to prevent it.

    Raises:
        StackError: a missing image cannot be built here; nothing was pushed.
    """
    wanted = _without_unbuildable(client, lacking)
    if not wanted:
        return {}
    engine = LocalEngine(find_local_engine(os.environ))
    to_build = {image for image, unbuilt in wanted.items() if unbuilt.kind != "local"}
    to_push = [
        image for image in wanted if image in to_build or _is_only_here(client, engine, image)
    ]
    if not to_push:
        return {}
    judge()
    builds = read_builds(loaded.root, loaded.environment, lambda notice: print_warnings([notice]))
    needed = _with_bases(builds, set(to_build))
    for image in to_push:
        action = "built and pushed" if image in to_build else "pushed"
        show_progress(f"{wanted[image].text}: it is {action}")
        if "/" in image and wanted[image].kind != "always" and not is_for_run:
            print_warnings([f"deployments now use the pushed {image} instead of pulling it"])
    stack = loaded.compose.name
    if is_for_run:
        build_images(renamed_for_run(needed, to_build), engine.endpoint, show_progress)
        return push_for_run(engine, client, to_push, to_build, stack)
    build_images(needed, engine.endpoint, show_progress)
    return push_images(engine, client, to_push, show_progress, stack)


def _without_unbuildable(
    client: EngineClient, lacking: Mapping[str, Unbuilt]
) -> dict[str, Unbuilt]:
    """Leave out the images that cannot be built here, with a warning if a policy asks for a build.

    Raises:
        StackError: no node has one of these images, so the deployment cannot do without it.
    """
    buildable: dict[str, Unbuilt] = {}
    errors = []
    warnings = []
    for image, unbuilt in lacking.items():
        obstacle = why_not_built(client, image)
        if not obstacle:
            buildable[image] = unbuilt
        elif unbuilt.kind == "missing":
            errors.append(f"{unbuilt.text}, {obstacle}")
        elif unbuilt.kind == "always":
            warnings.append(f"{unbuilt.text}, {obstacle}")
    if errors:
        raise StackError("\n".join(errors))
    print_warnings(warnings)
    return buildable


def _with_bases(builds: tuple[Build, ...], images: set[str]) -> tuple[Build, ...]:
    """Add to `images` those that they are built from, and return the builds of all."""
    for build in reversed(builds):  # each comes after its bases
        if full_image(build.image) in images:
            images |= set(map(full_image, build.bases.values()))
    return tuple(one for one in builds if full_image(one.image) in images)


def _is_only_here(client: EngineClient, engine: LocalEngine, image: str) -> bool:
    """Whether the manager has the same image as this machine, and other nodes may lack it."""
    return engine.image_id(image) == client.image(image).get("Id") and len(client.nodes()) > 1
