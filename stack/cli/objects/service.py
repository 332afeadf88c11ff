"""``stack service``: manages single services, in a stack or not.

`stack.cli.objects.service_spec` has the commands that create and update them.
"""

from copy import deepcopy

import click

from stack.cli.containers.logs import logs
from stack.cli.deployments.up_choices import parse_scale
from stack.cli.filters import SERVICE_KEYS, TASK_KEYS, Wanted, filter_option, of_tasks, within
from stack.cli.objects.service_spec import create, rollback, update
from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.consent import accept_option
from stack.console.option_groups import default_flag
from stack.console.output.listings import SERVICE_COLUMNS, service_rows, show_schedules, show_tasks
from stack.console.output.tables import Listing, list_options, object_format_option, show_objects
from stack.console.service_names import find_service
from stack.console.terminal import say
from stack.deploy.job_triggers import is_manual_job
from stack.deploy.poller import Poller
from stack.deploy.waiting.proxy_delivery import LONGEST_WAIT_S, specs_of, wait_for_routes
from stack.engine.client import EngineClient, repeated_if_changed
from stack.errors import StackError
from stack.features.cron.commands import run, runs


@click.group(commands=[create, update, rollback, logs, run, runs])
def service() -> None:
    """Scale and change single services, and run cron jobs.

    The service 'web' of the stack 'shop' has the full name shop_web. To change it for good, edit
    the compose file and run 'stack deploy'.
    """


@service.command("ls")
@filter_option(*SERVICE_KEYS)
@list_options
@pass_client
def ls(client: EngineClient, *, wanted: Wanted, listing: Listing) -> None:
    """List services with their running and desired tasks."""
    found = client.services(wanted, status=True)
    listing.show(service_rows(found), SERVICE_COLUMNS)


@service.command("ps", hidden=True)
@click.argument("names", nargs=-1, required=True, metavar="SERVICE...")
@filter_option(*TASK_KEYS)
@list_options
@pass_client
def ps(client: EngineClient, names: tuple[str, ...], *, wanted: Wanted, listing: Listing) -> None:
    """List the tasks of services.

    Includes tasks that have ended, with full error messages.
    """
    services = [find_service(client, name, in_any_stack=True) for name in names]
    ids = [one["ID"] for one in services]
    found = client.tasks(within(of_tasks(client, wanted), "service", *ids))
    show_tasks(client, found, listing)
    show_schedules(services, listing)


@service.command("inspect")
@click.argument("names", nargs=-1, required=True, metavar="SERVICE...")
@object_format_option
@pass_client
def inspect(client: EngineClient, names: tuple[str, ...], *, form: str) -> None:
    """Show services as JSON, as returned by the API."""
    found = [find_service(client, name) for name in names]
    show_objects(found, form, may_lack=("PreviousSpec", "UpdateStatus", "JobStatus", "Schedule"))


@service.command("scale")
@click.argument("scales", nargs=-1, required=True, metavar="SERVICE=REPLICAS...")
@default_flag("-d, --detach", "the command does not wait for the tasks")
@default_flag("--no-deps", "no other service is started")
@accept_option
@pass_client
def scale(client: EngineClient, scales: tuple[str, ...]) -> None:
    """Scale replicated services.

    For example: stack service scale shop_web=5. 'stack services STACK' lists the names. The next
    'stack deploy' resets the number to 'replicas' in the compose file.
    """
    for name, replicas in [parse_scale(text) for text in scales]:
        _scale(client, name, replicas)
        say(f"{name} scaled to {replicas}")


@repeated_if_changed
def _scale(client: EngineClient, name: str, replicas: int) -> None:
    found = find_service(client, name)
    spec = deepcopy(found["Spec"])
    if "Replicated" not in (spec.get("Mode") or {}):
        raise StackError(f"cannot scale {name}: it is not a replicated service")
    if replicas and is_manual_job(spec):
        raise StackError(f"cannot scale {name}: it is a job, which 'stack run {spec['Name']}' runs")
    spec["Mode"]["Replicated"] = {"Replicas": replicas}
    print_warnings(client.update_service(found["ID"], found["Version"]["Index"], spec))


@service.command("rm")
@click.argument("names", nargs=-1, required=True, metavar="SERVICE...")
@yes_option
@accept_option
@pass_client
def rm(client: EngineClient, names: tuple[str, ...], *, yes: bool) -> None:
    """Remove services and their tasks."""
    found = {name: find_service(client, name) for name in names}
    full_names = ", ".join(one["Spec"]["Name"] for one in found.values())
    confirm(f"Remove {full_names} with all tasks?", yes=yes)
    for name, one in found.items():
        client.remove_service(one["ID"])
        say(name)
    wait_for_routes(client, specs_of(found.values()), LONGEST_WAIT_S, Poller())
