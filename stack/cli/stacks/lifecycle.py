"""``stack stop``, ``start`` and ``restart``: change services in the order of their dependencies.

`stack.engine_api.stopping` makes the changes to the specs. The commands then wait for the tasks.
"""

from collections.abc import Callable, Sequence

import click
from msgspec.structs import replace

from stack.cli.stacks.anonymous_data import check_kept, discard_anonymous, renew_option
from stack.console.command_context import pass_client, print_warnings
from stack.console.compose_options import (
    stop_timeout_option,
    timeout_of_wait,
    wait_timeout_option,
    with_time_to_stop,
)
from stack.console.option_groups import default_flag
from stack.console.output.deploy_output import output_of
from stack.console.project_choice import stack_here
from stack.console.service_names import find_service
from stack.console.terminal import show_progress
from stack.console.wait_options import timeout_option, wait_time_options
from stack.deploy.options import WaitOptions
from stack.deploy.planning.plan import in_order
from stack.deploy.poller import Poller
from stack.deploy.stopping.service_stops import change_service, stop_services
from stack.deploy.stopping.stop_timeouts import stopping_within
from stack.deploy.waiting.converge import converge, mark_now
from stack.deploy.waiting.proxy_delivery import wait_for_routes
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.stopping import restart_spec, start_spec
from stack.errors import StackError, UsageError
lazy from stack.cli.projects.edited_files import warn_of_edits  # other services do not need it

services_argument = click.argument("names", nargs=-1, metavar="[SERVICE]...")


@click.command()
@services_argument
@timeout_option
@stop_timeout_option
@renew_option
@pass_client
def stop(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    timeout_s: float,
    stop_s: int | None,
    renew: bool,
) -> None:
    """Stop services of the project, dependents first. Their replica counts are remembered."""
    specs = _chosen(client, names, keeps_data=not renew)
    timeout_s = with_time_to_stop(timeout_s, stop_s, len(specs))
    with stopping_within(client, _services_of(client, specs), stop_s):
        stop_services(client, specs, _say_stopped, Poller(), timeout_s, print_warnings)
    if renew:
        discard_anonymous(
            client, [one["Name"] for one in specs], show_progress, Poller(), timeout_s
        )


@click.command()
@services_argument
@wait_time_options
@default_flag("--wait", "the command always waits until the services run")
@wait_timeout_option
@pass_client
def start(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    waiting: WaitOptions,
    wait_timeout_s: int | None,
) -> None:
    """Start stopped services of the project, and those that they depend on."""
    if wait_timeout_s is not None:
        waiting = replace(waiting, timeout_s=timeout_of_wait(wait_timeout_s, waiting.stable_s))
    chosen = [one["Name"] for one in _chosen(client, names)]
    all_specs = [service["Spec"] for service in client.services()]
    with_dependencies = in_order(all_specs, chosen)
    _update_and_wait(client, with_dependencies, start_spec, waiting)


@click.command()
@services_argument
@wait_time_options
@stop_timeout_option
@click.option("--no-deps", is_flag=True, help="Fail if other services would restart with these.")
@renew_option
@pass_client
def restart(
    client: EngineClient,
    names: list[str],
    *,
    waiting: WaitOptions,
    stop_s: int | None,
    no_deps: bool,
    renew: bool,
) -> None:
    """Restart services of the project in a rolling update. To apply changes, use 'stack up'."""
    specs = _chosen(client, names, keeps_data=not renew)
    services = _services_of(client, specs)
    followers = _restarted_with(client, services)
    if no_deps and followers:
        raise UsageError(
            f"--no-deps: {followers[0]['Spec']['Name']} has 'restart: true' in its depends_on,"
            " which the cluster always follows: leave out --no-deps, or remove that setting"
        )
    if stop_s is not None:
        running = client.tasks(
            {"service": [one["ID"] for one in services], "desired-state": "running"}
        )
        timeout_s = with_time_to_stop(waiting.timeout_s, stop_s, len(running))
        waiting = replace(waiting, timeout_s=timeout_s)
    with stopping_within(client, [*services, *followers], stop_s):
        if renew:
            full_names = [one["Name"] for one in specs]
            discard_anonymous(client, full_names, show_progress, Poller(), waiting.timeout_s)
        _update_and_wait(client, specs, restart_spec, waiting, followers)


def _services_of(client: EngineClient, specs: list[Json]) -> list[Service]:
    names = {one["Name"] for one in specs}
    return [one for one in client.services() if one["Spec"]["Name"] in names]


def _restarted_with(client: EngineClient, services: list[Service]) -> list[Service]:
    """Return the other services that the managers restart after these, or after each other."""
    restarted = list(services)
    others = {one["ID"]: one for one in client.services()}
    for service in services:
        others.pop(service["ID"], None)
    for service in restarted:  # the loop also visits the followers that it appends
        for other in list(others.values()):
            how = dependencies_of(other["Spec"].get("Labels") or {}).get(service["Spec"]["Name"])
            if how is not None and how.restart:
                restarted.append(others.pop(other["ID"]))
    return restarted[len(services) :]


def _chosen(client: EngineClient, names: Sequence[str], *, keeps_data: bool = False) -> list[Json]:
    """Return the specs of the named services, or of all in the project; dependencies come first.

    With `keeps_data`, `check_kept` first makes sure that the data in anonymous volumes is kept.
    """
    found = [find_service(client, name) for name in names]
    if not found:
        stack = stack_here("name a stack with 'stack -p STACK'")
        if not (found := client.stack_services(stack)):
            raise StackError(f"nothing found in stack: {stack}; 'stack up -d' deploys it")
    if keeps_data:
        check_kept(client, found)
    return in_order(one["Spec"] for one in found)


def _update_and_wait(
    client: EngineClient,
    specs: list[Json],
    change: Callable[[Json], None],
    waiting: WaitOptions,
    followers: Sequence[Service] = (),
) -> None:
    """Apply `change` to the spec of each service in turn, and wait for them and their followers."""
    ids = [client.service(one["Name"])["ID"] for one in specs]
    awaited = [*ids, *(one["ID"] for one in followers)]
    mark = mark_now(client, awaited)
    for service_id in ids:
        print_warnings(change_service(client, service_id, change))
    converge(client, awaited, waiting, output_of().show, mark=mark)
    wait_for_routes(client, specs, waiting.timeout_s, Poller())
    if any(map(_has_files, specs)):
        warn_of_edits(client, specs)


def _has_files(spec: Json) -> bool:
    container = spec["TaskTemplate"].get("ContainerSpec") or {}
    return any(container.get(member) for member in ("Secrets", "Configs", "Mounts"))


def _say_stopped(name: str) -> None:
    show_progress(f"{name} stopped")
