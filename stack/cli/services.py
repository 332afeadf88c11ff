"""``stack services`` and ``stack ps``: list the services and tasks of a stack."""

import click

from stack.cli.filters import SERVICE_KEYS, TASK_KEYS, Wanted, filter_option, of_tasks, within
from stack.cli.stack_argument import stack_argument
from stack.console.command_context import pass_client
from stack.console.output.listings import SERVICE_COLUMNS, service_rows, show_schedules, show_tasks
from stack.console.output.tables import Listing, list_options
from stack.console.terminal import say
from stack.deploy.schedule_status import is_scheduled
from stack.engine.client import EngineClient
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import StackError
from stack.translate.object_names import stack_label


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
        say(f"Nothing found in stack: {stack}", err=True)
    if found or listing.form == "json":
        listing.show(service_rows(found), SERVICE_COLUMNS)


@click.command()
@stack_argument
@filter_option(*TASK_KEYS)
@list_options
@pass_client
def ps(client: EngineClient, stack: str, *, wanted: Wanted, listing: Listing) -> None:
    """List the tasks of a stack, including those that have ended, with full error messages."""
    tasks = client.tasks(within(of_tasks(client, wanted), "label", stack_label(stack)))
    every = client.services() if listing.form == "table" or not tasks else ()
    found = [
        one for one in every if (one["Spec"].get("Labels") or {}).get(NAMESPACE_LABEL) == stack
    ]
    if not tasks and not any(map(is_scheduled, found)):
        raise StackError(f"nothing found in stack: {stack}")
    show_tasks(client, tasks, listing)
    show_schedules(found, listing)
