"""``stack pull``: looks up the images of a project, which the nodes pull when it is deployed."""

import click

from stack.cli.projects.deployable import stack_of
from stack.cli.projects.existing_preview import as_deployed
from stack.cli.stacks.lifecycle import services_argument
from stack.console.command_context import pass_client, print_warnings
from stack.console.image_options import ImageOptions, StackPinning
from stack.console.option_groups import choice_option, default_flag
from stack.console.project import ProjectOptions, load_project
from stack.console.terminal import say
from stack.deploy.images.database_images import DatabaseImages
from stack.deploy.images.image_digests import ResolveImage, image_of
from stack.deploy.images.pull_policy import policies_in
from stack.deploy.planning.stack_reader import read_stack
from stack.engine.client import EngineClient
from stack.errors import EngineError, EngineUnreachable, StackError

_POLICIES: dict[str, ResolveImage | None] = {"always": None, "missing": "changed"}


@click.command()
@services_argument
@click.option("--with-registry-auth", "with_login", is_flag=True, help="Use your registry logins.")
@click.option("--include-deps", is_flag=True, help="Include the services' dependencies.")
@choice_option("--policy", _POLICIES, "With missing, deployed images are not looked up again.")
@click.option("--ignore-pull-failures", is_flag=True, help="Only warn of a missing image.")
@default_flag("--ignore-buildable", "accepted for scripts written for Docker Compose")
@click.option("-q", "--quiet", is_flag=True, help="Do not list the images.")
@pass_client
def pull(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    with_login: bool,
    include_deps: bool,
    policy: str,
    ignore_pull_failures: bool,
    quiet: bool,
) -> None:
    """Look up the project's newest images, and fail if one is missing. No service is changed.

    The next deployment from this machine takes them, also for databases. With pull_policy:
    missing it takes only a new 'latest'.
    """
    project = ProjectOptions(services=names, no_deps=not include_deps)
    loaded = load_project(as_deployed(project, "", lambda: client), "")
    wanted = stack_of(loaded, lambda: client, strict=False)
    pinning = StackPinning(ImageOptions(_POLICIES[policy], with_login, is_dry=True), client)
    try:
        observed = read_stack(client, wanted)
        if policy == "always":
            pinning.note_pulls(wanted, observed)
        pinned = pinning.pinned(wanted, observed)
    except StackError as error:
        is_of_cluster = isinstance(error, EngineError | EngineUnreachable)
        if is_of_cluster or not ignore_pull_failures:
            raise
        print_warnings(str(error).splitlines())
        return
    if quiet:
        return
    for spec in pinned.services:
        say(f"{spec['Name']}: {image_of(spec)}", err=True)
    say("The nodes pull these images when 'stack up -d' deploys them.", err=True)
    if "missing" in policies_in(wanted, DatabaseImages()).values():
        say(
            "With pull_policy: missing, that holds only for the tag latest, and on this machine."
            " 'stack up -d --pull always' takes any newer image.",
            err=True,
        )
