"""``stack stop``, ``start`` and ``restart``: apply `stack.deploy.stopping` in order, and wait."""

import re
from collections.abc import Callable, Sequence
from copy import deepcopy

import click

from stack.console.command_context import pass_client, print_warnings
from stack.console.duration_type import seconds_option
from stack.console.output.deploy_output import output_of
from stack.console.project_choice import stack_here
from stack.console.service_names import find_service
from stack.console.terminal import say
from stack.console.wait_options import wait_time_options
from stack.deploy.converge import converge, list_ended
from stack.deploy.options import WaitOptions
from stack.deploy.plan import in_order
from stack.deploy.poller import Poller
from stack.deploy.progress import has_ended
from stack.deploy.stopping import restart_spec, start_spec, stop_spec
from stack.engine.client import EngineClient, repeated_if_changed
from stack.engine.payloads import Json, Task
from stack.engine_api.extensions import dependencies_of
from stack.errors import EngineError, NotFound, StackError, TimedOut
from stack.translate.object_names import stack_label

_MAX_INSPECTED = 10

services_argument = click.argument("names", nargs=-1, metavar="[SERVICE]...")
renew_option = click.option(
    "-V", "--renew-anon-volumes", "renew", is_flag=True, help="Discard data in anonymous volumes."
)


@click.command()
@services_argument
@seconds_option("--timeout", "timeout_s", default=300.0, text="How long to wait for the tasks.")
@renew_option
@pass_client
def stop(client: EngineClient, names: tuple[str, ...], *, timeout_s: float, renew: bool) -> None:
    """Stop services of the project, dependents first. Their replica counts are remembered."""
    specs, stopping = _chosen(client, names, keeps_data=not renew), dict[str, Json]()
    late = TimedOut(f"tasks have not stopped after {timeout_s:g} s: see 'stack ps'")

    def advance() -> bool:
        for name in [one for one in stopping if not _has_tasks(client, one)]:
            specs.remove(stopping.pop(name))
            say(f"{name} stopped", err=True)
        needed = {name for one in specs for name in dependencies_of(one.get("Labels") or {})}
        for spec in [one for one in specs if one["Name"] not in needed] or specs:  # or a cycle
            if spec["Name"] not in stopping:
                _update(client, spec["Name"], stop_spec)
                stopping[spec["Name"]] = spec
        return not specs

    Poller().wait_until(advance, lambda: late, timeout_s)


@click.command()
@services_argument
@wait_time_options
@pass_client
def start(client: EngineClient, names: tuple[str, ...], *, waiting: WaitOptions) -> None:
    """Start stopped services of the project, and those that they depend on."""
    chosen = [one["Name"] for one in _chosen(client, names)]
    _roll(client, in_order((one["Spec"] for one in client.services()), chosen), start_spec, waiting)


@click.command()
@services_argument
@wait_time_options
@renew_option
@pass_client
def restart(client: EngineClient, names: list[str], *, waiting: WaitOptions, renew: bool) -> None:
    """Restart services of the project in a rolling update. To apply changes, use 'stack up'."""
    _roll(client, _chosen(client, names, keeps_data=not renew), restart_spec, waiting)


def _chosen(client: EngineClient, names: Sequence[str], *, keeps_data: bool = False) -> list[Json]:
    """Return the specs of the named services, or of all in the project; dependencies first."""
    found = [find_service(client, name) for name in names]
    if not found:
        stack = stack_here("name a stack with 'stack -p STACK'")
        if not (found := client.services({"label": stack_label(stack)})):
            raise StackError(f"nothing found in stack: {stack}; 'stack up -d' deploys it")
    for one in found if keeps_data else ():
        if paths := ", ".join(_anonymous_volumes(client, one["ID"], name := one["Spec"]["Name"])):
            raise StackError(
                f"{name} would lose its anonymous volume at {paths}, so nothing was stopped: save"
                " the data with 'stack cp' and mount a named volume there, or add -V to discard it"
            )
    return in_order(one["Spec"] for one in found)


def _anonymous_volumes(client: EngineClient, service_id: str, name: str) -> list[str]:
    """Return their paths in the live tasks, or else in the last one that had a container."""
    tasks = [one for one in client.tasks({"service": service_id}) if _container_of(one)]
    tasks.sort(key=lambda one: (not has_ended(one), one["CreatedAt"]), reverse=True)
    specs = {str(one["Spec"]) for one in tasks if one is tasks[0] or not has_ended(one)}
    alike = ([one for one in tasks if str(one["Spec"]) == spec] for spec in specs)
    mounts = (one for each in alike for one in _mounts(client, name, each))
    unnamed = (one for one in mounts if re.fullmatch("[0-9a-f]{64}", one.get("Name", "")))
    return sorted({one["Destination"] for one in unnamed if one["RW"]})


def _mounts(client: EngineClient, name: str, tasks: list[Task]) -> list[Json]:
    """Inspect one of some tasks with the same spec: only a container shows its image's volumes."""
    reason = ""
    for task in tasks[:_MAX_INSPECTED]:
        try:
            return client.containers.inspect(_container_of(task)).get("Mounts") or []
        except EngineError as error:
            if not (isinstance(error, NotFound) and has_ended(task) and client.is_stackd()):
                reason = str(error)  # otherwise the container has been removed
    if reason:
        raise StackError(
            f"cannot check {name} for anonymous volumes, so nothing was stopped ({reason}):"
            " add -V to continue, which discards the data in any that it has"
        )
    return []


def _container_of(task: Task) -> str:
    return str((task["Status"].get("ContainerStatus") or {}).get("ContainerID", ""))


def _has_tasks(client: EngineClient, name: str) -> bool:
    """Whether a task is left; a node that is down stops its tasks when it returns."""
    nodes = {one.get("NodeID") for one in client.tasks({"service": name}) if not has_ended(one)}
    return any(one["ID"] in nodes and one["Status"]["State"] != "down" for one in client.nodes())


def _roll(
    client: EngineClient, specs: list[Json], change: Callable[[Json], None], waiting: WaitOptions
) -> None:
    ids = [client.service(one["Name"])["ID"] for one in specs]
    seen = list_ended(client, "", ids)
    for service_id in ids:
        _update(client, service_id, change)
    converge(client, "", ids, seen, waiting, output_of().show)


@repeated_if_changed
def _update(client: EngineClient, name: str, change: Callable[[Json], None]) -> None:
    found = client.service(name)
    change(spec := deepcopy(found["Spec"]))
    if spec != found["Spec"]:
        print_warnings(client.update_service(found["ID"], found["Version"]["Index"], spec))
