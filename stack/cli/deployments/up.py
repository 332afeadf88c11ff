"""``stack up``: Compose's command on top of `stack.cli.deployments.deploy`.

`up_choices` changes what is deployed, and `attached_up` follows the logs afterwards.
"""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import Any, NamedTuple

import click
from msgspec.structs import replace

from stack.cli.deployments.attached_up import (
    Attachment,
    ExitReport,
    ExitWatch,
    attachment_options,
    follow_logs,
)
from stack.cli.deployments.deploy import DEPLOYMENT_SECTIONS, deploy
from stack.cli.deployments.up_choices import UpChoices, choice_options, without_waiting
from stack.cli.stacks.lifecycle import services_argument, stop
from stack.console.command_context import api_client
from stack.console.compose_options import (
    no_color_option,
    pull_option,
    stop_timeout_option,
    timeout_of_wait,
    wait_timeout_option,
    with_time_to_stop,
)
from stack.console.option_groups import default_flag, option_group
from stack.console.terminal import say
from stack.deploy.job_triggers import is_manual_job
from stack.deploy.stopping.stop_timeouts import stopping_within
from stack.deploy.waiting.task_status import has_ended
from stack.errors import UsageError
from stack.help_layout import SectionedCommand
from stack.translate.object_names import scoped, stack_label
from stack.translate.stack_spec import StackSpec

_LEFT_OUT = ("stack", "is_detached", "dry_run", "plan_path", "prune")

_CHANGING_PATHS = ("overwrite", "use_directory", "use_volume", "take_over")


class _Recreation(NamedTuple):
    """Which services get new containers even if they have not changed."""

    force_recreate: bool
    always_recreate_deps: bool

    def applied_to(self, wanted: StackSpec, named: Sequence[str]) -> StackSpec:
        """Return a stack that recreates them; services that are not `named` are dependencies."""
        recreated = set(named) if self.force_recreate else set()
        if self.always_recreate_deps:
            recreated.update(spec["Name"] for spec in wanted.services if spec["Name"] not in named)
        return replace(wanted, recreated=frozenset(recreated))


_recreation_options = option_group(
    "recreation",
    _Recreation,
    click.option("--force-recreate", is_flag=True, help="Also restart unchanged services."),
    click.option(
        "--always-recreate-deps", is_flag=True, help="Also restart unchanged dependencies."
    ),
)


@click.command(
    cls=SectionedCommand,
    sections={
        "Options": (
            "--detach --compose-file --build --pull --no-deps"
            " --force-recreate --remove-orphans --dry-run"
        ),
        **DEPLOYMENT_SECTIONS,
        "Services": "--scale --no-recreate --always-recreate-deps --prune -t",
        "Logs and exit code, without -d": (
            "--attach* --no-attach --no-log-prefix --timestamps --abort-* --exit-code-from"
        ),
    },
    brief=(
        "--detach --compose-file --env-file --profile --build --pull --no-deps --force-recreate"
        " --remove-orphans --scale --exit-code-from --dry-run"
    ),
    params=[one for one in deploy.params if one.name not in _LEFT_OUT],
)
@services_argument
@click.option("-d", "--detach", "--wait", is_flag=True, help="Return once the services run.")
@wait_timeout_option
@stop_timeout_option
@click.option("--no-deps", is_flag=True, help="Do not deploy the services' dependencies.")
@pull_option
@_recreation_options
@choice_options
@click.option(
    "--prune",
    is_flag=True,
    help="After success, remove all that the file does not name or its profiles do not enable.",
)
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@attachment_options
@no_color_option
@default_flag("--quiet-pull", "the nodes pull images without printing progress")
@default_flag("-y, --yes", "the command asks no questions")
@click.pass_context
def up(
    ctx: click.Context,
    /,
    *,
    detach: bool,
    wait_timeout_s: int | None,
    stop_s: int | None,
    recreation: _Recreation,
    choices: UpChoices,
    attachment: Attachment,
    **options: Any,
) -> int:
    """Deploy the project, or some services with their dependencies, and wait until they run.

    Without -d it then follows their logs, and Ctrl-C stops them. Exit codes are those of 'deploy'.
    A container that exits later is named with its code, which --exit-code-from passes on.
    """
    _check_exclusions(options, recreation, choices, attachment, detach=detach)
    if wait_timeout_s is None:
        options["timeout_s"] = with_time_to_stop(options["timeout_s"], stop_s)
    else:
        options["timeout_s"] = timeout_of_wait(wait_timeout_s, options["stable_s"])
    options["prune"] = options["prune"] or choices.remove_orphans
    client = api_client(ctx)
    deployed = {service["Spec"]["Name"] for service in client.services()}
    since = str(client.now_s() - 1)  # a little earlier, so that no first line is missed
    earlier: set[str] = set()
    with ExitStack() as until_deployed:

        def adapt(described: StackSpec) -> StackSpec:
            """Apply the options that need the loaded project, before anything is changed."""
            adapted = choices.applied_to(described)
            adapted = recreation.applied_to(adapted, _named(adapted, options["names"]))
            if options["no_deps"]:
                adapted = without_waiting(adapted, deployed)
            attachment.check(adapted)
            if ctx.parent is ctx.find_root():  # not for the dependencies of `stack run`
                _note_jobs(adapted, options["names"])
            if not detach:
                tasks = client.tasks({"label": stack_label(adapted.name)})
                earlier.update(task["ID"] for task in tasks if has_ended(task))
            if stop_s is not None and not options["dry_run"]:
                present = client.stack_services(adapted.name)
                until_deployed.enter_context(stopping_within(client, present, stop_s))
            return adapted

        # A container that is expected to exit must not count as a failed deployment.
        if attachment.aborts:
            options["atomic"] = False
        wanted = ctx.invoke(deploy, adapt=adapt, is_detached=attachment.aborts, **options)
    if detach or options["dry_run"]:
        return 0
    names = _named(wanted, options["names"])
    shown = attachment.shown(wanted, names)
    if attachment.aborts:
        watch = ExitWatch(client, wanted, attachment, earlier, options["timeout_s"])
        watch.start_ended_again()
        try:
            follow_logs(ctx, shown, attachment, since, watch.is_over)
            watch.expect_stop()
        finally:
            ctx.invoke(stop, names=[one["Name"] for one in wanted.services], stop_s=stop_s)
        return watch.exit_code()
    exits = ExitReport(client, names, earlier)
    try:
        follow_logs(ctx, shown, attachment, since, exits.have_all_ended)
    except KeyboardInterrupt:
        ctx.invoke(stop, names=names, stop_s=stop_s)
        raise
    return 0


def _named(wanted: StackSpec, short_names: Sequence[str]) -> list[str]:
    """Return the full names of the services on the command line, or else of all."""
    names = [scoped(wanted.name, name) for name in short_names]
    return names or [spec["Name"] for spec in wanted.services]


def _note_jobs(wanted: StackSpec, short_names: Sequence[str]) -> None:
    """Say that a job on the command line was not run, as the user may expect that."""
    jobs = {spec["Name"] for spec in wanted.services if is_manual_job(spec)}
    for name in short_names:
        if scoped(wanted.name, name) in jobs:
            say(f"note: no deployment runs the job {name}: 'stack run {name}' does", err=True)


def _check_exclusions(
    options: Mapping[str, Any],
    recreation: _Recreation,
    choices: UpChoices,
    attachment: Attachment,
    *,
    detach: bool,
) -> None:
    if options["prune"] and (options["names"] or choices.remove_orphans):
        raise UsageError(
            "--prune removes all but the whole project's enabled services: to name services, or to"
            " keep those of other profiles, use only --remove-orphans"
        )
    changes_data = options["renew"] or any(options[name] for name in _CHANGING_PATHS)
    if choices.no_recreate and (any(recreation) or changes_data):
        raise UsageError(
            "--no-recreate excludes the options that need new containers: --force-recreate,"
            " --always-recreate-deps, -V, --overwrite, --use-directory, --use-volume,"
            " --convert-mounts"
        )
    if options["pull"] == "always" and options["resolve"] not in (None, "always"):
        raise UsageError(
            f"--pull always and --resolve-image {options['resolve']} exclude each other"
        )
    if attachment.aborts and (detach or options["atomic"]):
        raise UsageError(
            "--abort-on-container-exit, --abort-on-container-failure and --exit-code-from wait for"
            " a container to exit: leave out -d, --wait and --atomic"
        )
    if detach and (attachment.attach or attachment.attach_dependencies):
        raise UsageError("--attach and --attach-dependencies follow logs: leave out -d and --wait")
