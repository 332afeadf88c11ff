"""``stack deploy``: deploys or updates a stack.

`stack.console.project` loads the compose project, `stack.translate` makes API objects of it, and
`stack.deploy.deployment` sends what differs and waits. `deploy_output` shows progress.
"""

import functools
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack

import click
from msgspec.structs import replace

from stack.check.refusals import misnamed_images
from stack.cli.deployments.preflight import Preflight
from stack.cli.projects.deployable import (
    apply_rules,
    deployable,
    reading_project,
    stack_with_secrets,
)
from stack.cli.stacks.anonymous_data import Renewal, check_recreated, renew_option
from stack.compose.path_choices import PathChoices
from stack.console.build_node import build_on_option
from stack.console.command_context import api_client
from stack.console.consent import accept_option, insists_on_protection, protect_data_option
from stack.console.files import read_bytes
from stack.console.image_options import ImageOptions, StackPinning, build_only_option, image_options
from stack.console.option_groups import option_group, repeated_option, text_option
from stack.console.output.deploy_output import JsonLines, Output, output_option
from stack.console.preview_options import PreviewChoice, check_named, preview_options
from stack.console.project import ProjectOptions, load_project, project_options, report
from stack.console.stack_or_services import check_new_stack
from stack.console.terminal import one_line, say, show_progress
from stack.console.wait_options import lock_options, waiting_options
from stack.deploy.deployment import Deployment, DeployOptions
from stack.deploy.events import AddressEvent, WarningEvent
from stack.deploy.images.image_digests import Distribution, Unbuilt
from stack.deploy.images.pull_policy import Pull
from stack.deploy.options import StackOptions, WaitOptions
from stack.deploy.planning.plan import Step
from stack.deploy.planning.plan_file import PlanFile, check_plan_kind, read_plan
from stack.deploy.previews import KeptPreview, find_preview
from stack.deploy.trial import try_stack
from stack.engine.client import EngineClient
from stack.engine_api.extensions import routes_of
from stack.engine_api.rollout_rules import LONGEST_ROLLOUT_S
from stack.errors import StackError, UsageError
from stack.help_layout import RemedyOption, SectionedCommand
from stack.translate.stack_spec import StackSpec
lazy from stack.cli.builds.build import built_stack, supply_images  # few deployments build
lazy from stack.cli.deployments.diff import show_differences  # other deployments do not need it
lazy from stack.cli.projects.project_paths import create_paths
lazy from stack.deploy.data.preview_data import try_copy  # few deployments need it
lazy from stack.features.registry.store import store_images  # slow to import

_EXIT_CODES = """\b
Exit codes:
  0  all tasks run and jobs have completed; with --detach: it was accepted
  1  failed: the cluster refused the stack, or tasks do not run
  2  wrong usage or an invalid compose file; nothing was changed
  3  rolled back: an update failed, and the previous version runs again
  4  unschedulable: there is no suitable node for a task
  5  timed out
  10 with --dry-run: there are changes
"""

DEPLOYMENT_SECTIONS = {
    "Safety": "--accept --protect-data --atomic --strict --require-variables",
    "Compose files": "--env-file --profile --project-directory --ignore",
    "Images": (
        "--build-only --no-build --build-on --store-images --resolve-image --with-registry-auth"
    ),
    "Waiting": "--timeout --wait-* --stable --output",
    "Previews (temporary stacks)": "--preview --preview-domain --expires --data-from",
    "Volumes and mounted paths": (
        "--no-backup --overwrite --use-directory --use-volume --convert-mounts --renew-anon-volumes"
    ),
}
"""The sections of the manual that ``stack up`` has too."""


_path_options = option_group(
    "path_choices",
    PathChoices,
    repeated_option(
        "--overwrite PATH",
        "Replace what containers have written at this mounted path, such as ./data/app.db, by the "
        "files here, and list what is lost. It also deletes ignored files that are missing here. "
        "Repeatable.",
        "overwrite",
        cls=RemedyOption,
    ),
    repeated_option(
        "--use-directory PATH",
        "If a node's directory and a volume both have data for this path, use the directory and "
        "set the volume's data aside. Repeatable.",
        "use_directory",
        cls=RemedyOption,
    ),
    repeated_option(
        "--use-volume PATH",
        "If both have data for this path, use the volume and leave the node's directory as it is. "
        "Repeatable.",
        "use_volume",
        cls=RemedyOption,
    ),
    click.option(
        "--convert-mounts",
        "take_over",
        cls=RemedyOption,
        is_flag=True,
        help="Turn the stack's existing bind mounts of relative paths into volumes, in place.",
    ),
)


@click.command(
    cls=SectionedCommand,
    sections={
        "Options": ("--compose-file --build --dry-run --prune --detach --with-registry-auth"),
        **DEPLOYMENT_SECTIONS,
    },
    brief=(
        "--compose-file --env-file --profile --build --build-on --with-registry-auth --dry-run"
        " --prune --detach --timeout --atomic --strict --preview"
    ),
    epilog=_EXIT_CODES,
)
@click.argument("stack", required=False, default="")
@project_options
@waiting_options
@output_option
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only show what would change, like stack diff, and what the managers would refuse.",
)
@text_option(
    "--plan FILE",
    "Apply a plan from stack diff -o; fails if the stack or the files have changed since.",
    "plan_path",
)
@preview_options
@lock_options
@_path_options
@renew_option
@image_options
@click.option(
    "--build",
    "builds",
    is_flag=True,
    help="Build images with the Docker Engine on this machine, and push them to the cluster; "
    "--dry-run pushes none. Without it, only images that the cluster lacks are built.",
)
@build_only_option
@click.option("--no-build", is_flag=True, help="Do not build images, even missing ones.")
@build_on_option
@click.option(
    "--store-images",
    "stores",
    is_flag=True,
    help="Copy the images into the cluster, so that no node needs their registries or a login.",
)
@click.option(
    "--require-variables",
    is_flag=True,
    help="Fail if a ${VARIABLE} in a compose or environment file is not set and has no default.",
)
@accept_option
@protect_data_option
@repeated_option("--ignore RULE", "Silence a rule of stack check. Repeatable.", "ignored")
@click.pass_context
def deploy(  # noqa: PLR0913, PLR0915 (one for each group of options)
    ctx: click.Context,
    stack: str,
    *,
    project: ProjectOptions,
    waiting: WaitOptions,
    output: Output,
    dry_run: bool,
    plan_path: str,
    preview: PreviewChoice | None,
    stack_options: StackOptions,
    path_choices: PathChoices,
    renew: bool,
    images: ImageOptions,
    builds: bool,
    build_only: tuple[str, ...],
    no_build: bool,
    stores: bool,
    require_variables: bool,
    ignored: tuple[str, ...],
    names: tuple[str, ...] = (),  # the rest and the returned stack are for `stack up`
    no_deps: bool = False,
    pull: Pull = "policy",
    adapt: Callable[[StackSpec], StackSpec] = lambda wanted: wanted,
) -> int | StackSpec:
    """Deploy or update a stack from a compose file.

    STACK is the name of the stack; it defaults to 'name:' in the file, or to the name of the file's
    directory. Unchanged services are not updated.
    """
    project = replace(
        project,
        services=names,
        no_deps=no_deps,
        require_variables=require_variables,
        choices=path_choices,
        preview=preview,
    )
    with output.showing_errors(), KeptPreview() as kept, ExitStack() as contexts:
        if stack_options.atomic:
            _check_times(waiting)
        _check_exclusions(builds=builds, no_build=no_build, renew=renew, has_plan=bool(plan_path))
        plan = _read_plan(plan_path, is_preview=preview is not None) if plan_path else None
        if stack and not plan:
            check_new_stack(stack, lambda: api_client(ctx), project, is_dry=dry_run)
        stack = stack or (plan.stack if plan else "")
        check_named(preview, stack)
        builds_all = builds and not build_only
        may_build = not (builds_all or no_build or plan)
        images = replace(
            images, may_build=may_build, stores=stores, pull=pull, build_only=build_only
        )
        prune = plan.prune if plan else stack_options.prune
        preflight = Preflight(
            output.show,
            prune,
            is_detached=waiting.is_detached,
            is_dry=dry_run,
            ignored=ignored,
            insists=insists_on_protection(ctx),
        )
        connect = functools.cache(functools.partial(_patient_client, ctx))
        data_from = preview.data_from if preview else ""
        images = replace(images, data_from=data_from)
        before_build = functools.partial(_before_build, preflight, kept, data_from)
        judge = None  # set if the managers' rules are applied only once something changes
        loaded = load_project(project, stack, builds=bool(builds or build_only))
        client = connect()
        contexts.enter_context(reading_project(client, loaded))
        if builds or build_only:
            wanted = built_stack(
                client,
                loaded,
                images,
                strict=project.strict,
                is_dry=dry_run,
                plan=plan,
                judge=before_build,
            )
        elif dry_run or project.strict or preview is not None:  # a mistake begins no preview
            wanted = deployable(loaded, connect, strict=project.strict)
        else:  # the rules take time to load, and a stack that does not change needs none
            wanted = stack_with_secrets(loaded, connect, strict=False)
            report(wanted.notes, strict=False)
            judge = functools.cache(lambda: apply_rules(wanted, connect))
            if any(misnamed_images(loaded.root)):  # the comparison asks about images
                judge()
        wanted = adapt(wanted)
        renewal = _renewal(client, wanted, names, output, waiting.timeout_s) if renew else None
        if dry_run:
            preflight.before_build(client, wanted)
            _try_data_from(client, wanted, data_from)
            return _show_dry_run(client, wanted, images, output, renewal, prune=prune)

        def foresee(steps: Sequence[Step]) -> None:
            preflight.before_changes(client, wanted, steps)
            check_recreated(client, wanted, steps, renew=renew)
            if wanted.created_paths:
                create_paths(wanted)

        def supply(lacking: Mapping[str, Unbuilt]) -> Mapping[str, Distribution]:
            if judge is not None:
                judge()
            check = functools.partial(before_build, client, wanted)
            return supply_images(client, loaded, lacking, check)

        pinning = StackPinning(
            replace(images, strict=project.strict), client, supply if images.may_build else None
        )
        choices = DeployOptions(
            images=pinning,
            waiting=waiting,
            plan=plan,
            stack=stack_options,
            report_wait=show_progress,
            judge=judge,
            foresee=foresee,
            renew=renewal.discard if renewal else None,
            data_from=data_from,
        )
        if stores:
            choices = replace(choices, store=functools.partial(store_images, client))
        wanted = _begin_preview(kept, client, wanted, data_from)
        Deployment(client, wanted, preflight.show, choices, output.poller()).run()
        pinning.forget_deployed_pulls()
        _show_addresses(client, wanted, output)
        _show_expiry(kept, client, wanted, output)
    output.end(is_detached=waiting.is_detached)
    return wanted


def _patient_client(ctx: click.Context) -> EngineClient:
    client = api_client(ctx)
    client.is_patient = True
    return client


def _before_build(
    preflight: Preflight, kept: KeptPreview, data_from: str, client: EngineClient, wanted: StackSpec
) -> None:
    preflight.before_build(client, wanted)
    if not preflight.is_dry:
        _begin_preview(kept, client, wanted, data_from)


def _begin_preview(
    kept: KeptPreview, client: EngineClient, wanted: StackSpec, data_from: str
) -> StackSpec:
    """Make the stack a preview if it is to be one, so that what is pushed and filled expires.

    The managers judge a new preview first, so that one that they refuse leaves nothing behind.
    """
    if not wanted.preview_lifetime_s:
        return wanted
    if find_preview(client, wanted.name) is None:
        try_stack(client, wanted)
        if data_from:
            try_copy(client, wanted, data_from)
    kept.keep(client, wanted.name, wanted.preview_lifetime_s)
    return replace(wanted, has_preview_begun=True)


def _show_expiry(
    kept: KeptPreview, client: EngineClient, wanted: StackSpec, output: Output
) -> None:
    """Let a preview's time count from the end of its deployment, and say when it is over."""
    if wanted.preview_lifetime_s:
        output.show(kept.keep(client, wanted.name, wanted.preview_lifetime_s))


def _try_data_from(client: EngineClient, wanted: StackSpec, source: str) -> None:
    if source:
        for sentence in try_copy(client, wanted, source):
            say(f"note: {one_line(sentence)}", err=True)


def _show_dry_run(
    client: EngineClient,
    wanted: StackSpec,
    images: ImageOptions,
    output: Output,
    renewal: Renewal | None,
    *,
    prune: bool,
) -> int:
    if renewal is not None:
        renewal.announce()
    form = "json" if isinstance(output, JsonLines) else "text"
    return show_differences(client, wanted, images, prune=prune, out="", form=form, is_tried=True)


def _show_addresses(client: EngineClient, wanted: StackSpec, output: Output) -> None:
    """Show the URLs of the stack's domains, or warn that the reverse proxy does not serve them."""
    routes = [(one["Name"], route) for one in wanted.services for route in routes_of(one["Labels"])]
    if not routes:
        return
    try:
        proxy = client.proxy()
        if not proxy["Nodes"]:
            raise StackError(
                "the reverse proxy is not running; an administrator starts it with 'stack proxy up'"
            )
    except StackError as error:
        _, first_route = routes[0]
        output.show(WarningEvent(message=f"{first_route.name} is not served: {error}"))
        return
    for service, route in routes:
        claims = ((one["Service"], one["Name"]) for one in proxy.get("Routes", ()))
        if wanted.preview_lifetime_s and (service, route.name) not in claims:
            # A pipeline would run the branch's tests against the other stack.
            raise StackError(
                f"{route.name} does not lead to {service}, as another stack has taken it: deploy"
                " the preview with another name or --preview-domain"
            )
        target = f"redirect to {route.redirect}" if route.redirect else f"port {route.port}"
        output.show(AddressEvent(service=service, url=f"https://{route.address}", target=target))


def _renewal(
    client: EngineClient, wanted: StackSpec, names: Sequence[str], output: Output, timeout_s: float
) -> Renewal:
    renewal = Renewal(client, wanted, names, output.show, timeout_s)
    renewal.accept_losses()
    return renewal


def _check_exclusions(*, builds: bool, no_build: bool, renew: bool, has_plan: bool) -> None:
    if builds and no_build:
        raise UsageError("--build and --no-build exclude each other")
    if renew and has_plan:
        raise UsageError(
            "-V and --plan exclude each other: -V stops services, which outdates a plan"
        )


def _check_times(waiting: WaitOptions) -> None:
    for option, seconds in (("--timeout", waiting.timeout_s), ("--stable", waiting.stable_s)):
        if seconds > LONGEST_ROLLOUT_S:
            days = LONGEST_ROLLOUT_S // (24 * 3600)
            raise UsageError(f"{option}: with --atomic it is at most {days} days ({days}d)")


def _read_plan(path: str, *, is_preview: bool) -> PlanFile:
    plan = read_plan(read_bytes(path, is_limited=False), path)
    check_plan_kind(plan, is_preview=is_preview)
    return plan
