"""``stack diff`` and ``stack deploy --dry-run``: show what a deployment would change."""

import functools
import os
from typing import Final

import click
import msgspec

from stack.cli.builds.build import built_stack
from stack.cli.projects.deployable import deployable, reading_project
from stack.console.build_node import build_on_option
from stack.console.command_context import api_client, print_warnings
from stack.console.consent import accept_option, protect_data_option
from stack.console.files import write_private
from stack.console.image_options import ImageOptions, StackPinning, build_only_option, image_options
from stack.console.option_groups import choice_option, text_option
from stack.console.preview_options import PreviewChoice, check_named, compared_preview_options
from stack.console.project import ProjectOptions, load_project, project_options
from stack.console.stack_or_services import check_new_stack
from stack.console.terminal import one_line, say, say_json
from stack.deploy.data.path_table import check_take_overs
from stack.deploy.planning.differences import changes_of, text_lines, withheld_changes
from stack.deploy.planning.plan import ObservedStack, make_plan
from stack.deploy.planning.plan_file import plan_file
from stack.deploy.planning.running_compose import running_projects
from stack.deploy.planning.stack_reader import read_stack
from stack.deploy.trial import announce_comparison, foreseen, try_stack, try_steps
from stack.engine.client import EngineClient
from stack.engine.payloads import node_name
from stack.help_layout import SectionedCommand
from stack.translate.object_names import stack_label
from stack.translate.stack_spec import StackSpec

_SALT_BYTES: Final = 16
"""Each plan salts its digests anew, so that they do not give away guessable secrets."""

CHANGES_EXIT_CODE = 10

_EPILOG = """\b
Exit codes:
  0   no changes
  1   the cluster rejected a request, or cannot be reached
  2   wrong usage or an invalid compose file
  10  there are changes
"""


@click.command(
    cls=SectionedCommand,
    sections={
        "Options": "--compose-file --build --prune --out --format --accept --protect-data",
        "Compose files": "--env-file --profile --project-directory --strict",
        "Images": "--build-only --build-on --resolve-image --with-registry-auth",
        "Previews (temporary stacks)": "--preview*",
    },
    epilog=_EPILOG,
)
@click.argument("stack", required=False, default="")
@project_options
@compared_preview_options
@click.option("--prune", is_flag=True, help="Include removals, as with stack deploy --prune.")
@text_option("-o, --out FILE", "Write a plan for deploy --plan.")
@choice_option("--format", ("text", "json"), "Output format; json is an array of changes.", "form")
@image_options
@click.option(
    "--build",
    "builds",
    is_flag=True,
    help="Build images with the Docker Engine on this machine, and compare them; none is pushed.",
)
@build_only_option
@build_on_option
@accept_option
@protect_data_option
@click.pass_context
def diff(  # noqa: PLR0913 (one for each group of options)
    ctx: click.Context,
    stack: str,
    *,
    project: ProjectOptions,
    preview: PreviewChoice | None,
    prune: bool,
    out: str,
    form: str,
    images: ImageOptions,
    builds: bool,
    build_only: tuple[str, ...],
) -> int:
    """Show what a deployment would change, field by field, and which tasks it would replace.

    Contents of secrets, configs and environment variables are not shown, nor options and labels
    that are called password, token or the like.
    """
    check_named(preview, stack)
    project = msgspec.structs.replace(project, preview=preview)
    connect = functools.cache(lambda: api_client(ctx))
    check_new_stack(stack, connect, project, is_dry=True)
    loaded = load_project(project, stack, builds=bool(builds or build_only))
    loaded = msgspec.structs.replace(loaded, is_only_shown=not out)  # a plan names its secrets
    client = connect()
    with reading_project(client, loaded):
        if builds or build_only:
            judge = functools.partial(try_stack, beside_compose=True)
            building = msgspec.structs.replace(images, build_only=build_only)
            wanted = built_stack(
                client, loaded, building, strict=project.strict, is_dry=True, judge=judge
            )
        else:
            wanted = deployable(loaded, connect, strict=project.strict)
        return show_differences(client, wanted, images, prune=prune, out=out, form=form)


def show_differences(
    client: EngineClient,
    wanted: StackSpec,
    images: ImageOptions,
    *,
    prune: bool,
    out: str,
    form: str,
    is_tried: bool = False,
) -> int:
    """Print what a deployment would change; returns the exit code.

    The managers are asked what they would refuse, unless the caller has done so (`is_tried`). They
    then check only a deploy token's images, if the deployment would not build or store any.

    Raises:
        EngineError: with `is_tried`, the deploy token may not run one of the images.
        UsageError: `out` cannot be written.
    """
    images = msgspec.structs.replace(images, is_dry=not out)
    pinning = StackPinning(images, client)
    read_tasks = functools.partial(client.tasks, {"label": stack_label(wanted.name)})
    announce_comparison(client, wanted, pinning.expect)
    client.read_ahead(read_tasks, client.nodes)
    observed = read_stack(client, wanted, is_dry=not out, beside_compose=True)
    _check_comparable(client, wanted.name, observed)
    pinned = pinning.pinned(wanted, observed)
    check_take_overs(client, wanted)
    tasks = read_tasks()
    names = {node["ID"]: node_name(node) for node in client.nodes()}
    all_steps = make_plan(pinned, observed, prune=True)
    changes = tuple(changes_of(all_steps, observed, tasks, names, prune=prune))
    unchangeable = (*observed.unchangeable, *observed.other_volumes)
    print_warnings(unchangeable)
    projects = running_projects(client, wanted)
    for running in projects:
        say(f"note: {one_line(running.note())}", err=True)
    if not is_tried:
        steps = make_plan(pinned, observed, prune=prune)
        print_warnings(foreseen(client, wanted, steps, projects, prune=prune))
    elif client.endpoint.token and not (images.stores or wanted.built_images):
        steps = make_plan(pinned, observed, prune=prune)
        try_steps(client, wanted, steps, prune=prune, logins=images.logins(wanted.services))
    has_changes = bool(wanted.take_overs) or any(change.is_carried_out for change in changes)
    if form == "json":
        say_json(msgspec.to_builtins([*changes, *withheld_changes(wanted.withheld)]), indent=2)
    else:
        for change in changes:
            for line in text_lines(change):
                say(line)
        for one in wanted.take_overs:
            say(f"+ volume {one.volume}: takes over {one.directory}")
        for volume, losses in wanted.withheld.items():
            say(f"! volume {volume}: these edits are withheld")
            for loss in losses:
                say(f"    {one_line(loss.name)}")
        if not (has_changes or unchangeable or wanted.withheld):
            say(f"stack {wanted.name}: no changes")
    if out:
        plan = plan_file(pinned, observed, changes, prune=prune, salt=os.urandom(_SALT_BYTES).hex())
        write_private(out, msgspec.json.format(msgspec.json.encode(plan)) + b"\n")
    return CHANGES_EXIT_CODE if has_changes else 0


def _check_comparable(client: EngineClient, stack: str, observed: ObservedStack) -> None:
    """Refuse read-only access, unless the stack is new and so has no hidden values."""
    if observed.services or observed.secrets or observed.configs:
        client.check_sees_values(stack, f"compare the project with {stack}")
