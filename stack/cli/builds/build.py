"""``stack build``, and --build of other commands: build a project's images, and push them.

Without --build, a deployment builds only the images that the cluster lacks, as ``docker compose
up`` does. `stack.console.image_options` finds out which images these are.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import cache, partial

import click
from msgspec.structs import replace

from stack.check.refusals import misnamed_images
from stack.cli.builds.build_options import BuildOptions, build_options, ignored_build_options
from stack.cli.builds.build_progress import output_of, with_progress
from stack.cli.builds.built_images import Pushable, push_for_run, pushable_images, renamed_for_run
from stack.cli.projects.deployable import deployable
from stack.cli.projects.existing_preview import as_deployed
from stack.cli.projects.recorded_files import check_override
from stack.compose.builds import Build, dependency_images, read_builds
from stack.compose.loader import Loaded
from stack.console.build_node import build_on_option, building_engine
from stack.console.command_context import api_client, print_warnings
from stack.console.image_options import ImageOptions, StackPinning
from stack.console.preview_options import PreviewChoice, built_preview_options, check_named
from stack.console.project import ProjectOptions, load_project, project_options
from stack.console.project_choice import command_here
from stack.console.stack_or_services import named_services
from stack.console.terminal import say, show_progress
from stack.deploy.building.build import (
    build_images,
    images_without_registry,
    pin_images,
    why_not_built,
)
from stack.deploy.building.build_order import with_bases
from stack.deploy.building.build_platforms import for_nodes, platform_reads
from stack.deploy.images.image_digests import Distribution, Unbuilt, image_of
from stack.deploy.planning.plan_file import PlanFile, check_plan
from stack.deploy.planning.stack_reader import read_stack
from stack.deploy.previews import KeptPreview, check_kind
from stack.deploy.trial import try_stack
from stack.engine.client import EngineClient
from stack.engine.local_engine import LocalEngine
from stack.errors import ComposeError, EngineError, EngineUnreachable, StackError, UsageError
from stack.features.registry.node_builds import reporting_builds
from stack.features.registry.push import as_if_pushed, check_server, name_checks, push_images
from stack.features.registry.rebuilds import Rebuilds, rebuild_reads
from stack.help_layout import SectionedCommand
from stack.translate.object_names import full_image
from stack.translate.stack_spec import StackSpec


@click.command(
    cls=SectionedCommand,
    sections={
        "Options": (
            "--compose-file --build-arg --no-cache --pull --build-on --push --dry-run --quiet"
        ),
        "Compose files": ("--env-file --profile --project-directory --strict --with-dependencies"),
        "Builder": "--ssh --builder --progress --memory --provenance --sbom",
        "Previews (temporary stacks)": "--preview --expires",
    },
)
@click.argument("arguments", metavar="[STACK | SERVICE...]", nargs=-1)
@project_options
@built_preview_options
@build_options
@ignored_build_options
@build_on_option
@click.option("--dry-run", is_flag=True, help="List the images that would be built, in order.")
@click.option(
    "--push/--no-push",
    default=None,
    help="Fail unless all images are pushed to the cluster, or push none.",
)
@click.pass_context
def build(
    ctx: click.Context,
    arguments: tuple[str, ...],
    *,
    project: ProjectOptions,
    preview: PreviewChoice | None,
    options: BuildOptions,
    dry_run: bool,
    push: bool | None,
) -> None:
    """Build the images of a compose project, or of some of its services, for the cluster's nodes.

    The images are pushed to the cluster, and the stack's next deployment uses them. A warning says
    if that is not possible. The log of a build is printed if it fails, or with --progress.

    Services with 'build:' and no 'image:' get the image STACK-SERVICE. This machine's engine builds
    them, unless you pass --build-on or name another engine in $STACK_BUILD_HOST.
    """
    connect = cache(lambda: api_client(ctx))
    loaded = _load_named(replace(project, preview=preview), arguments, connect)
    images = _images_of_named(loaded, with_dependencies=options.with_dependencies)
    builds = with_bases(options.applied_to(loaded.builds), images)
    if dry_run or not builds:
        for one in builds:
            say(f"would build {one.image}")
        return
    if push is not False and loaded.reading is not None:  # the next deployment takes what is pushed
        with suppress(EngineError, EngineUnreachable):  # a build needs no cluster
            check_override(loaded.reading.source, loaded.compose.name, connect)
    if preview is None or push is False:
        _build_and_push(connect, loaded, builds, push=push)
        return
    check_kind(loaded.compose, connect)
    with KeptPreview() as kept:  # or the pushed images would never expire
        kept.keep(connect(), loaded.compose.name, preview.lifetime_s)
        _build_and_push(connect, loaded, builds, push=push)
        kept.keep(connect(), loaded.compose.name, preview.lifetime_s)


def _build_and_push(
    connect: Callable[[], EngineClient],
    loaded: Loaded,
    builds: tuple[Build, ...],
    *,
    push: bool | None,
) -> None:
    """Build images and push them; if `push` is None, only those that the cluster accepts."""
    names = [one.image for one in builds]
    pushable = Pushable(names if push else [], [])
    if push is None:
        pushable = pushable_images(connect, loaded, names)
    if push:
        check_server(connect(), names)
    client = None
    with suppress(StackError):  # a build needs no cluster
        client = connect()
    engine = _build_for(client, loaded, builds, is_pushed=set(names) <= set(pushable.images))
    if pushable.images:
        rebuilds = Rebuilds(connect(), loaded, builds)
        stack = loaded.compose.name
        push_images(engine, connect(), pushable.images, show_progress, stack, rebuilds)
        print_warnings(rebuilds.warnings(_advice_for_build))
    print_warnings(pushable.warnings)


def _load_named(
    project: ProjectOptions, arguments: tuple[str, ...], connect: Callable[[], EngineClient]
) -> Loaded:
    """Load a project for the stack that the command's arguments name, or for their services."""
    services = named_services(arguments, connect, project)
    if project.files and len(services) == 1:  # scripts name their stack so, before it exists
        name = services[0]
        print_warnings(
            [f"with -c, {name} means a stack: for the service, write 'stack -f FILE build {name}'"]
        )
        services = ()
    if len(arguments) > 1 and not services:
        raise UsageError(
            f"{arguments[0]!r} is a stack or unknown: name one stack, or services of the project"
        )
    stack = arguments[0] if arguments and not services else ""
    check_named(project.preview, stack)
    project = as_deployed(project, stack, connect)
    loaded = load_project(replace(project, services=services), stack, builds=True)
    if misnamed := "\n".join(misnamed_images(loaded.root)):
        raise ComposeError(misnamed)
    return loaded


def _images_of_named(loaded: Loaded, *, with_dependencies: bool) -> list[str]:
    """Return the images that the named services build, or all if none is named."""
    if not loaded.services:
        return [one.image for one in loaded.builds]
    services = loaded.root.below("services")
    images = []
    for name in loaded.services:
        service = services.below(name)
        own = [service.text_at("image")] if service.map_at("build") else []
        if with_dependencies:
            own += dependency_images(services, name)
        if not own:
            print_warnings([f"service {name} has no `build:`, so nothing is built for it"])
        images += own
    return images


def built_stack(
    client: EngineClient,
    loaded: Loaded,
    images: ImageOptions,
    *,
    strict: bool,
    is_dry: bool,
    plan: PlanFile | None = None,
    judge: Callable[[EngineClient, StackSpec], object] = try_stack,
) -> StackSpec:
    """Build a project's images, push them unless `is_dry`, and return its stack with the digests.

    An image that this machine's engine has and no registry has is pushed too, except with
    ``--resolve-image never`` and for a preview, as other stacks could take it under that name.
    `judge` is called before the build, and may raise to prevent it.

    Raises:
        StackError: `plan` does not fit; nothing was pushed.
        UsageError: ``--build-only`` names a service that the project does not build.
    """
    chosen = _images_to_build(loaded, images.build_only)
    candidates = [one.image for one in loaded.builds if full_image(one.image) in chosen]
    with _reading_for_builds(client, loaded, candidates):
        wanted = deployable(loaded, lambda: client, strict=strict)
        used = {full_image(image_of(one)) for one in wanted.services} & chosen
        builds = with_bases(loaded.builds, used)
        if not builds:
            return wanted
        judge(client, wanted)
        names = [one.image for one in builds if full_image(one.image) in chosen]
        check_server(client, names)
        rebuilds = Rebuilds(client, loaded, builds)
        for_run = used if images.is_for_run else ()
        engine = _build_for(client, loaded, builds, for_run, is_pushed=len(names) == len(builds))
    if images.resolve != "never" and not loaded.compose.is_preview:
        not_by_hand = [one.image for one in loaded.builds] if images.build_only else names
        local = [name for name in images_without_registry(wanted, not_by_hand) if engine.has(name)]
        names += _of_no_registry(client, local, wanted.name)
    if images.is_for_run:
        return pin_images(wanted, push_for_run(engine, client, names, used, wanted.name))
    if plan is not None and not is_dry:  # first, as later deployments take what was pushed last
        foreseen = pin_images(wanted, as_if_pushed(engine, client, names, rebuilds))
        observed = read_stack(client, foreseen)
        check_plan(plan, StackPinning(images, client).pinned(foreseen, observed), observed)
    if is_dry:
        pushed = as_if_pushed(engine, client, names, rebuilds)
    else:
        pushed = push_images(engine, client, names, show_progress, wanted.name, rebuilds)
    print_warnings(rebuilds.warnings(_advice_for_deployment))
    return pin_images(wanted, pushed)


def _reading_for_builds(
    client: EngineClient, loaded: Loaded, images: Sequence[str]
) -> AbstractContextManager[None]:
    """Return a context in which the questions before the builds of `images` share a round trip."""
    if not images:
        return nullcontext()
    return client.reading_ahead(
        *name_checks(client, images),
        *platform_reads(client),
        *rebuild_reads(client, loaded.compose.name),
    )


def _images_to_build(loaded: Loaded, services: Sequence[str]) -> set[str]:
    """Return the full names of the images that `services` build; without any, those of all.

    Raises:
        UsageError: one of them is unknown, is not enabled, or has no ``build``.
    """
    entries = loaded.root.entries_at("services").items()
    built = {name: one.value.text_at("image") for name, one in entries if one.value.map_at("build")}
    for name in services:
        if name not in built:
            choice = f"choose among {', '.join(built)}" if built else "none has"
            raise UsageError(
                f"--build-only: {name!r} is no enabled service with `build:`: {choice}"
            )
    return {full_image(built[name]) for name in services or built}


def _advice_for_deployment(others: Sequence[str]) -> str:
    if not others:
        return "deploy without --build, or give the GitHub Action `build: false`"
    names = ",".join(others)
    return f"deploy with `--build-only {names}`, or give the GitHub Action `build: {names}`"


def _advice_for_build(others: Sequence[str]) -> str:
    if not others:
        return "build it only after you have changed it"
    return f"name only the other services: `{command_here('build', *others)}`"


def _advice_for_policy(_others: Sequence[str]) -> str:
    return "remove its `pull_policy: build`"


def _build_for(
    client: EngineClient | None,
    loaded: Loaded,
    builds: tuple[Build, ...],
    for_run: Collection[str] = (),
    *,
    is_pushed: bool = True,
) -> LocalEngine:
    """Build images for the nodes of a cluster, if there is one, and return the engine.

    The images in `for_run` get their names for ``stack run``. Unless `is_pushed`, a node that
    builds has the only copies, and keeps them as long as they have their names.
    """
    endpoint = building_engine()
    builds = for_nodes(builds, loaded.root, client, endpoint, lambda text: print_warnings([text]))
    renamed = renamed_for_run(builds, for_run)
    with reporting_builds(client, endpoint, renamed, is_pushed=is_pushed):
        build_images(list(map(with_progress, renamed)), endpoint, show_progress, output_of)
    return LocalEngine(endpoint)


def _of_no_registry(client: EngineClient, images: Sequence[str], stack: str) -> list[str]:
    """Return the images for which `_is_of_no_registry` holds; it takes one round trip."""
    lookups = [partial(client.distribution, image, stack=stack) for image in images]
    with client.reading_ahead(*lookups, *name_checks(client, images)):
        return [image for image in images if _is_of_no_registry(client, image, stack)]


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
    with client.reading_ahead(*name_checks(client, lacking)):
        wanted = _without_unbuildable(client, lacking)
    if not wanted:
        return {}
    engine = LocalEngine(building_engine())
    to_build = {image for image, unbuilt in wanted.items() if unbuilt.kind != "local"}
    to_push = [
        image for image in wanted if image in to_build or _is_only_here(client, engine, image)
    ]
    if not to_push:
        return {}
    judge()
    builds = read_builds(loaded.root, loaded.environment, lambda notice: print_warnings([notice]))
    for image in to_push:
        action = "built and pushed" if image in to_build else "pushed"
        show_progress(f"{wanted[image].text}: it is {action}")
        if "/" in image and wanted[image].kind != "always" and not is_for_run:
            print_warnings([f"deployments now use the pushed {image} instead of pulling it"])
    stack = loaded.compose.name
    builds = with_bases(builds, to_build)
    with client.reading_ahead(*platform_reads(client), *rebuild_reads(client, stack)):
        rebuilds = Rebuilds(client, loaded, builds)
        _build_for(client, loaded, builds, to_build if is_for_run else ())
    if is_for_run:
        return push_for_run(engine, client, to_push, to_build, stack)
    pushed = push_images(engine, client, to_push, show_progress, stack, rebuilds)
    print_warnings(rebuilds.warnings(_advice_for_policy))
    return pushed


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
        obstacle = why_not_built(client, image, building_engine)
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


def _is_only_here(client: EngineClient, engine: LocalEngine, image: str) -> bool:
    """Whether the manager has the same image as this machine, and other nodes may lack it."""
    return engine.image_id(image) == client.image(image).get("Id") and len(client.nodes()) > 1
