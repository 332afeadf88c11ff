"""``stack ls``, ``services`` and ``ps``: list stacks, and the services and tasks of one."""

import re
from collections import defaultdict
from functools import partial

import click

from stack.cli.filters import SERVICE_KEYS, TASK_KEYS, Wanted, filter_option, of_tasks, within
from stack.cli.stacks.container_states import (
    ALIVE,
    STATES,
    checked_states,
    compose_fields,
    services_in,
    tasks_in,
    wants_compose_fields,
)
from stack.console.command_context import pass_client
from stack.console.option_groups import default_flag
from stack.console.output.rows import WORDS
from stack.console.output.tables import Listing, date_and_time, list_options
from stack.console.project_choice import stack_argument
from stack.console.stack_or_services import names_argument, refuse_service, stack_and_services
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service, stack_in
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import StackError, UsageError
from stack.translate.object_names import stack_label
lazy from stack.console.output.listings import (
    SERVICE_COLUMNS,
    service_rows,
    show_schedules,
    show_tasks,
)
lazy from stack.console.service_names import find_service, service_called
lazy from stack.deploy.waiting.schedule_status import is_scheduled

_MOST_NAMES = 3
_UPDATES = {
    "paused": "update paused",
    "rollback_paused": "rollback paused",
    "rollback_started": "rolling back",
    "updating": "updating",
}


@click.command()
@filter_option("name")
@default_flag("-a, --all", "all stacks are always listed")
@list_options
@pass_client
def ls(client: EngineClient, *, wanted: Wanted, listing: Listing) -> None:
    """List stacks with their number of services and their health, and previews with their expiry.

    The value of --filter name= is a regular expression that matches any part of a name.
    """
    patterns = _name_patterns(wanted)
    read_services = partial(client.services, {"label": NAMESPACE_LABEL}, status=True)
    with client.reading_ahead(client.previews, read_services):
        previews = client.previews()
        all_services = read_services()
    stacks: defaultdict[str, list[Service]] = defaultdict(list, {name: [] for name in previews})
    for service in all_services:
        stacks[str(service["Spec"]["Labels"][NAMESPACE_LABEL])].append(service)
    rows = [
        {"Name": name, "Services": str(len(stacks[name])), "Health": _health(name, stacks[name])}
        for name in sorted(stacks)
        if not patterns or any(pattern.search(name) for pattern in patterns)
    ]
    columns = {"Name": "NAME", "Services": "SERVICES", "Health": "HEALTH"}
    if listing.form not in WORDS:
        shows_expiry = "Expires" in listing.form
    else:
        shows_expiry = any(row["Name"] in previews for row in rows)
    if shows_expiry:
        columns["Expires"] = "EXPIRES"
    for row in rows:
        if preview := previews.get(row["Name"]):
            row["Health"] = _health_of_preview(preview, row["Health"], stacks[row["Name"]])
        if shows_expiry:
            row["Expires"] = _expiry(preview, is_for_people=listing.form in {"table", "markdown"})
    # A template such as `{{json .}}` sees the same members as with Docker, unless it names others.
    if listing.form not in WORDS and "Health" not in listing.form:
        for row in (*rows, columns):
            del row["Health"]
    listing.show(rows, columns, "Name")


def _name_patterns(wanted: Wanted) -> list[re.Pattern[str]]:
    if others := sorted(wanted.keys() - {"name"}):
        raise UsageError(f"invalid --filter {others[0]!r}: stacks are filtered only by name")
    try:
        return [re.compile(text) for text in wanted.get("name", ())]
    except re.error as error:
        raise UsageError(f"invalid --filter name={error.pattern!r}: {error}") from None


def _expiry(preview: Json | None, *, is_for_people: bool) -> str:
    """Return when a preview ends or has ended, "" for another stack."""
    if preview is None:
        return ""
    moment: str = preview.get("EndedAt") or preview["ExpiresAt"]
    return f"{date_and_time(moment)} UTC" if is_for_people else moment


def _health_of_preview(preview: Json, health: str, services: list[Service]) -> str:
    """Return the `health` of a preview's services, or why it has none."""
    if "EndedAt" not in preview:
        return health if services else "no services"
    if preview["Error"]:
        return f"being removed: {preview['Error']}"
    if preview["IsRemoved"] and preview["AbsentNodes"]:
        return f"removed except on {', '.join(preview['AbsentNodes'])}"
    return "being removed"


def _health(stack: str, services: list[Service]) -> str:
    """Return "ok", or the first few services that do not run as requested, each with its state."""
    troubles = []
    for service in services:
        if trouble := _trouble(service):
            name = str(service["Spec"]["Name"]).removeprefix(f"{stack}_")
            troubles.append(f"{name}: {trouble}")
    troubles.sort()
    if len(troubles) > _MOST_NAMES:
        troubles[_MOST_NAMES:] = [f"and {len(troubles) - _MOST_NAMES} more"]
    return ", ".join(troubles) or "ok"


def _trouble(service: Service) -> str:
    """Return how a service differs from what is requested; "" if it runs or has completed."""
    if update := _UPDATES.get((service.get("UpdateStatus") or {}).get("State", "")):
        return update
    if is_scheduled(service):
        trouble = service["Schedule"]["Trouble"]
        return f"last run {trouble['Outcome']}" if trouble else ""
    status = service.get("ServiceStatus")
    mode = service["Spec"].get("Mode") or {}
    if not status:
        return "unknown"
    if problem := status.get("Problem"):
        return str(problem["Summary"])
    running = status["RunningTasks"]
    wanted = status["DesiredTasks"]
    completed = status.get("CompletedTasks", 0)
    if "ReplicatedJob" in mode:
        total = (mode["ReplicatedJob"] or {}).get("TotalCompletions", 1)
        return "" if running or completed >= total else f"{completed}/{total} completed"
    if "Global" in mode or "GlobalJob" in mode:  # DesiredTasks omits completed tasks
        wanted = wanted + completed
        if not wanted:
            return "no tasks"
    return "" if running + completed >= wanted else f"{running}/{wanted - completed} running"


@click.command()
@stack_argument
@filter_option(*SERVICE_KEYS)
@list_options
@pass_client
def services(client: EngineClient, stack: str, *, wanted: Wanted, listing: Listing) -> None:
    """List the services of a stack with their running and desired tasks."""
    filters = within(wanted, "label", stack_label(stack))
    found = client.services(filters, status=True)
    if not found:
        refuse_service(client, stack, "ps")
        say(f"Nothing found in stack: {stack}", err=True)
    if found or listing.form == "json":
        listing.show(service_rows(found), SERVICE_COLUMNS)


@click.command()
@names_argument
@filter_option("status", *TASK_KEYS)
@click.option(
    "-a",
    "--all",
    "with_stopped",
    is_flag=True,
    help="Also list what does not run, with --services, -q SERVICE, or a field such as .Health.",
)
@click.option(
    "--services",
    "names_services",
    is_flag=True,
    help="Print the short names of the services that run.",
)
@click.option(
    "--status",
    multiple=True,
    type=click.Choice(STATES),
    metavar="STATE",
    help="List only what Compose calls running, restarting, created, exited, dead or removing; "
    "replaced tasks are left out. Repeatable.",
)
@default_flag("--orphans", "services that are no longer in the file are always listed")
@list_options
@pass_client
def ps(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    wanted: Wanted,
    with_stopped: bool,
    names_services: bool,
    status: tuple[str, ...],
    listing: Listing,
) -> None:
    """List the tasks of a stack, including those that have ended, with full error messages.

    A task is one container of a service. The default is the compose project in this directory. Name
    a STACK, or services of the project.
    """
    states = checked_states([*status, *wanted.get("status", ())])
    wanted = {key: values for key, values in wanted.items() if key != "status"}
    click.get_current_context().with_resource(client.reading_ahead(client.services, client.nodes))
    client.read_ahead(*(partial(client.stack_services, name) for name in names))
    if len(names) == 1 and not wanted:  # most often it names a stack
        client.read_ahead(partial(client.tasks, {"label": stack_label(names[0])}))
    stack, short_names = stack_and_services(client, names)
    named = [
        service_called(client.services(), name, in_any_stack=False) or find_service(client, name)
        for name in short_names
    ]
    if named:
        wanted = within(wanted, "service", *(one["ID"] for one in named))
    tasks = client.tasks(within(of_tasks(client, wanted), "label", stack_label(stack)))
    if names_services:
        listed = named or client.stack_services(stack)
        if states or not with_stopped:
            listed = services_in(states or ALIVE, listed, tasks)
        for name in sorted(one["Spec"]["Name"].removeprefix(f"{stack}_") for one in listed):
            say(name)
        return
    if wants_compose_fields(listing.form):
        all_services = client.services(status=True)
        present = tasks_in(states or (STATES if with_stopped else ALIVE), tasks)
        fields = compose_fields(stack, all_services, tasks, client.now_s())
        show_tasks(client, present, listing, all_services, fields)
        return
    if named and listing.quiet and not (states or with_stopped or "desired-state" in wanted):
        states = ("running",)  # as scripts for Compose expect of `ps -q SERVICE`
    if states:
        show_tasks(client, tasks_in(states, tasks), listing)
        return
    all_services = client.services()
    own_services = [one for one in named or all_services if stack_in(one["Spec"]) == stack]
    is_known = bool(named) or any(map(is_scheduled, own_services))
    if not (tasks or is_known or with_stopped):
        raise StackError(f"nothing found in stack: {stack}")
    show_tasks(client, tasks, listing, all_services)
    show_schedules(own_services, listing)
