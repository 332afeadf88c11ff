"""``stack history``, ``rollback`` and ``wait``: list or restore revisions, and wait for a stack."""

import contextlib
import json
import math
import os
from itertools import zip_longest
from typing import Final, NamedTuple

import click
from click.core import ParameterSource

from stack.cli.stacks.service_ends import wait_for_ends
from stack.console.command_context import pass_client
from stack.console.confirmation import confirm, yes_option
from stack.console.consent import accept_option
from stack.console.image_options import login_option
from stack.console.option_groups import option_group
from stack.console.output.deploy_output import JsonLines, Output, output_option
from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, age, format_options
from stack.console.project import report
from stack.console.project_choice import stack_argument
from stack.console.service_names import find_service
from stack.console.stack_or_services import names_argument, refuse_service, stack_and_services
from stack.console.terminal import say, show_progress
from stack.console.wait_options import wait_lock_option, wait_time_options, waiting_options
from stack.deploy.data.data_rollback import (
    DataPlan,
    RolledBack,
    past_cancelling,
    plan_data_rollback,
    roll_back_in_job,
)
from stack.deploy.data.volume_backups import noting_way_back_with_data
from stack.deploy.events import WarningEvent
from stack.deploy.images.image_pulls import pull_job_images
from stack.deploy.lease import StackLease, author
from stack.deploy.options import WaitOptions
from stack.deploy.waiting.converge import Mark, converge, mark_now
from stack.deploy.waiting.deployment_status import stack_state
from stack.deploy.waiting.proxy_delivery import specs_of, wait_for_routes
from stack.deploy.waiting.rollout import RolloutWatch
from stack.deploy.waiting.task_status import update_state
from stack.deploy.waiting.way_back import add_way_back
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine.registry_logins import RegistryLogins
from stack.engine_api.project_files import shown_path
from stack.engine_api.stopping import is_stopped
from stack.engine_api.wording import name_some
from stack.errors import StackError, UsageError
from stack.help_layout import RemedyOption, SectionedCommand
from stack.translate.object_names import stack_label

_SHOWN_DIGEST_LENGTH: Final = 7
"""Enough to tell the images of a stack apart, as with the short IDs of git."""

_SHOWN_PATHS: Final = 3
"""More paths would not fit a row of the table."""

_COLUMNS = table_columns(
    "Revision", "Age", "Author=BY", "Message=NOTE", "Services", "NewImages=IMAGES"
)


@click.command()
@stack_argument
@click.argument("revision", required=False, type=click.IntRange(min=1))
@format_options
@pass_client
def history(client: EngineClient, stack: str, *, revision: int | None, listing: Listing) -> None:
    """List the revisions of a stack, newest first, or show one REVISION as JSON.

    Each deployment that changes something creates a revision. IMAGES lists the images that changed
    in the revision, with shortened digests. FILES lists the mounted project paths that were added
    or edited. BACKUP is when the revision's data was backed up for 'stack rollback --with-data'.
    COMMIT is that of the git checkout that was deployed. Contents of files, secrets and configs are
    not shown.
    """
    refuse_service(client, stack, "history", takes_stack=True)
    if revision is not None:
        say(json.dumps(client.stack_revision(stack, revision), indent=2))
        return
    found = client.stack_history(stack)
    if listing.form == "json":
        say(json.dumps(found, indent=2))
        return
    now_s = client.now_s()
    rows = [_row(later, former, now_s) for later, former in zip_longest(found, found[1:])]
    columns = dict(_COLUMNS)
    if any("ProjectFiles" in one for one in found):
        columns["NewFiles"] = "FILES"
    if any("Backups" in one for one in found):
        columns["Backup"] = "BACKUP"
    if any("Commit" in one for one in found):
        columns["Commit"] = "COMMIT"
    listing.show(rows, columns)
    if listing.form == "table" and found and stack_state(client, stack).get("HasDrifted"):
        say(
            f"\nThe stack differs from revision {found[0]['Number']}: another client has changed "
            "it, or a failed update was\nrolled back. The next deployment that changes something "
            "saves the current state as a revision."
        )


def _row(revision: Json, former: Json | None, now_s: float) -> Json:
    """Return the row of a revision; `former` is the revision before it, if that is still kept."""
    images = [service["Image"].split("@")[0] for service in revision["Services"]]
    return {
        "Revision": revision["Number"],
        "Age": age(revision["CreatedAt"], now_s),
        "Author": revision["Author"],
        "Message": revision["Message"],
        "Commit": revision.get("Commit", {}).get("Text", ""),
        "Services": len(revision["Services"]),
        "Images": ", ".join(dict.fromkeys(images)),
        "NewImages": _new_images(revision, former),
        "NewFiles": _new_files(revision, former or {}),
        "Backup": _backups_text(revision.get("Backups", []), now_s),
    }


def _backups_text(backups: list[Json], now_s: float) -> str:
    """Say when the data of a revision was backed up, and before what."""
    return ", ".join(f"{age(one['TakenAt'], now_s)} (before {one['Occasion']})" for one in backups)


def _new_images(revision: Json, former: Json | None) -> str:
    """List the images that services did not have in the former revision, each once."""
    former_services = former["Services"] if former else ()
    former_images = {service["Name"]: service["Image"] for service in former_services}
    new_images = [
        service["Image"]
        for service in revision["Services"]
        if service["Image"] != former_images.get(service["Name"])
    ]
    return ", ".join(map(_with_short_digest, dict.fromkeys(new_images)))


def _with_short_digest(image: str) -> str:
    name, _, digest = image.partition("@sha256:")
    return f"{name}@{digest[:_SHOWN_DIGEST_LENGTH]}" if digest else name


def _new_files(revision: Json, former: Json) -> str:
    """List the mounted paths that were added, or whose content differs from the former revision."""
    new = revision.get("ProjectFiles", {}).items() - former.get("ProjectFiles", {}).items()
    return name_some(sorted(shown_path(path) for path, _ in new), _SHOWN_PATHS)


class _DataOptions(NamedTuple):
    """Whether a rollback restores data too, and how."""

    with_data: bool
    no_backup: bool
    is_partial: bool
    dry_run: bool
    yes: bool


_data_options = option_group(
    "data",
    _DataOptions,
    click.option(
        "--with-data",
        is_flag=True,
        help="Also restore the backup that 'stack history' shows for the revision. What was "
        "written since is lost.",
    ),
    click.option(
        "--no-backup",
        is_flag=True,
        help="With --with-data: do not back up the present data, so there is no undo.",
    ),
    click.option(
        "--partial",
        "is_partial",
        cls=RemedyOption,
        is_flag=True,
        help="With --with-data: go on if a volume has got no backup of the "
        "revision, and leave its data as it is.",
    ),
    click.option(
        "--dry-run", is_flag=True, help="With --with-data: only check, and say what would be lost."
    ),
    yes_option,
)


@click.command(
    cls=SectionedCommand,
    sections={
        "Options": "--with-data --dry-run --yes --accept",
        "Waiting": "--detach --timeout --wait-lock --stable --output",
    },
)
@click.argument("stack")  # not from the directory, whose files may be of several stacks
@click.argument("revision", required=False, default=0, type=click.IntRange(min=0))
@_data_options
@accept_option
@login_option
@waiting_options
@wait_lock_option
@output_option
@pass_client
def rollback(
    client: EngineClient,
    stack: str,
    *,
    revision: int,
    data: _DataOptions,
    with_login: bool,
    waiting: WaitOptions,
    wait_s: float,
    output: Output,
) -> None:
    """Roll back a stack to a REVISION, by default the previous one.

    Restores the services, secrets, configs, mounted files and images of the revision, and removes
    services that it does not have. The result is a new revision. Exit codes are the same as for
    stack deploy.

    Volumes keep their data unless you add --with-data. REVISION then defaults to the one from
    before the last deployment that began with a backup, or before its first attempt. The services
    run until the backup is copied and checked.
    """
    with output.showing_errors():
        refuse_service(client, stack, "service", "rollback")
        plan = _confirmed_plan(client, stack, revision, data, output)
    if data.dry_run:
        say("Nothing was changed.", err=True)  # beside the warnings; the output may be JSON
        return
    poller = output.poller()
    with (
        output.showing_errors(client),
        StackLease.acquire(
            client, stack, wait_s=wait_s, poller=poller, report=show_progress
        ) as lease,
        contextlib.ExitStack() as afterwards,
    ):
        label = {"label": stack_label(stack)}
        earlier_services = client.services(label)
        request = {"Revision": revision, "Author": author(), "Lease": lease.token}
        if with_login:
            logins = RegistryLogins(os.environ, lambda text: report([text], strict=False))
            revisions = client.stack_history(stack)
            images = {service["Image"] for one in revisions for service in one["Services"]}
            request["RegistryAuth"] = {image: logins.encoded(image) for image in images}
        mark: Mark | None = mark_now(client, [service["ID"] for service in earlier_services])
        if plan is None:
            response = client.roll_back_stack(stack, request)
            done = RolledBack(response["Services"], response["Warnings"])
        else:
            request["Revision"] = plan.revision
            done = roll_back_in_job(client, plan, request, lease, output.show)
            mark = None  # the bad release may have gone on failing while the data was copied
        if plan is not None:
            afterwards.enter_context(past_cancelling(output.show))
        for warning in done.warnings:
            output.show(WarningEvent(message=warning))
        _warn_of_stopped(client, stack, output)
        if not waiting.is_detached:
            try:
                converge(client, done.service_ids, waiting, output.show, lease.poller, mark=mark)
            except StackError as error:
                add_way_back(error, client, stack)
                raise
            specs = specs_of([*earlier_services, *client.services(label)])
            wait_for_routes(client, specs, waiting.timeout_s, lease.poller, output.show)
    if with_login:
        pull_job_images(client, stack, waiting, output.show)
    output.end(is_detached=waiting.is_detached)


def _warn_of_stopped(client: EngineClient, stack: str, output: Output) -> None:
    """Name the services that were stopped in the restored revision, as they count as done."""
    specs = [service["Spec"] for service in client.stack_services(stack)]
    for name in sorted(spec["Name"] for spec in specs if is_stopped(spec)):
        message = f"{name} is stopped, as it was in that revision: `stack start {name}` starts it"
        output.show(WarningEvent(message=message))


def _confirmed_plan(
    client: EngineClient, stack: str, revision: int, data: _DataOptions, output: Output
) -> DataPlan | None:
    """Show what a rollback with data would lose, and ask; return None for one without data."""
    if not data.with_data:
        if data.no_backup:
            raise UsageError("--no-backup requires --with-data: no other rollback makes a backup")
        if data.is_partial or data.dry_run:
            raise UsageError("--partial and --dry-run require --with-data")
        return None
    plan = plan_data_rollback(
        client, stack, revision, no_backup=data.no_backup, is_partial=data.is_partial
    )
    for sentence in plan.consequences:
        output.show(WarningEvent(message=sentence))
    confirm(
        f"Roll back {stack} with the data of {', '.join(plan.volumes)}?",
        yes=data.yes or data.dry_run,
    )
    return plan


@click.command()
@names_argument
@wait_time_options
@output_option
@pass_client
def wait(
    client: EngineClient, names: tuple[str, ...], *, waiting: WaitOptions, output: Output
) -> int:
    """Wait until all services of a stack are running, like stack deploy.

    Failures from before the command was started count as well, and so does a rollback that has
    undone a deployment with --detach or --atomic. Exit codes are the same as for stack deploy.
    STACK defaults to the compose project in this directory.

    Given services of the project, it waits as Compose does: until their containers have stopped,
    without a time limit unless you set --timeout. It then exits with their exit code.
    """
    with output.showing_errors():
        stack, short_names = stack_and_services(client, names)
    if not short_names:
        _wait_for_stack(client, stack, waiting, output)
        return 0
    if isinstance(output, JsonLines):
        raise UsageError("--output json reports on a stack: leave it out to wait for a service")
    source = click.get_current_context().get_parameter_source("timeout_s")
    timeout_s = math.inf if source is ParameterSource.DEFAULT else waiting.timeout_s
    return wait_for_ends(client, [find_service(client, name) for name in short_names], timeout_s)


def _wait_for_stack(client: EngineClient, stack: str, waiting: WaitOptions, output: Output) -> None:
    with output.showing_errors(client), noting_way_back_with_data(client, stack):
        state = stack_state(client, stack)
        rollout = state.get("Rollout", {})
        watch = RolloutWatch(client, stack, 0, output.show, output.poller())
        is_news = state.get("HasUnreportedRollback") and not state.get("HasDrifted")
        if rollout.get("State") in ("back", "stuck") and (
            is_news or rollout["OnFailure"] == "atomic"
        ):
            watch.look()  # raises its failure
        ids = [service["ID"] for service in client.stack_services(stack)]
        if not (ids or rollout):
            raise StackError(f"nothing found in stack: {stack}")
        try:
            watch.join(rollout, ids, waiting, mark_now(client, ())._replace(since=0))
        except StackError as error:
            add_way_back(error, client, stack)
            raise
        services = client.stack_services(stack)
        for name in (
            s["Spec"]["Name"] for s in services if update_state(s) == "rollback_completed"
        ):
            output.show(WarningEvent(message=f"{name}: its last update was rolled back"))
        wait_for_routes(client, specs_of(services), waiting.timeout_s, output.poller(), output.show)
    output.end()
