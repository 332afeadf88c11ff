"""``stack rm`` and ``stack down``: remove stacks, or some services of the project.

Docker's ``stack rm`` removes whole stacks, and Compose's ``rm`` only what is stopped. The command
has Compose's meaning if it is given services or one of Compose's options.
`stack.deploy.stopping.removal` and `stack.deploy.stopping.service_removal` do the work, and
`removed_volumes` does that of -v.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

import click
import msgspec

from stack.cli.stacks.removed_volumes import NO_VOLUMES, chosen_volumes
from stack.console.command_context import pass_client, print_warnings
from stack.console.compose_options import stop_timeout_option, with_time_to_stop
from stack.console.confirmation import confirm, name_cluster, yes_option
from stack.console.consent import accept_option
from stack.console.duration_type import seconds_option
from stack.console.option_groups import default_flag, option_group
from stack.console.project_choice import command_here, declared_services, root_option, stack_here
from stack.console.stack_or_services import named_services
from stack.console.stack_removal import remove_only_previews, remove_stacks
from stack.console.terminal import say, show_progress
from stack.console.wait_options import wait_lock_option
from stack.deploy.lease import StackLease
from stack.deploy.poller import Poller
from stack.deploy.previews import find_preview
from stack.deploy.stopping.service_removal import remove_services
from stack.deploy.stopping.stop_timeouts import stopping_within
from stack.engine.client import EngineClient
from stack.engine.payloads import Service
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.stopping import is_stopped
from stack.errors import StackError, UsageError
from stack.features.registry.removal import check_removable, images_to_remove, remove_images
from stack.translate.object_names import scoped

_STOP_TIMEOUT_S: Final = 60.0
"""The default of --timeout, well above the ten seconds that a container usually gets to stop."""

_NAME_THE_STACK: Final = "name a stack with 'stack -p STACK'"


class _Times(msgspec.Struct, frozen=True):
    """How long a removal waits for the tasks and for the stack's lock."""

    timeout_s: float
    wait_s: float


_time_options = option_group(
    "times",
    _Times,
    seconds_option(
        "--timeout",
        "timeout_s",
        default=_STOP_TIMEOUT_S,
        text="How long to wait until all tasks have stopped, and again for each dependency.",
    ),
    wait_lock_option,
)


@click.command()
@click.argument("names", nargs=-1, metavar="[STACK]...")
@_time_options
@yes_option
@click.option("-f", "--force", is_flag=True, help="Remove stopped services without asking.")
@click.option("-s", "--stop", is_flag=True, help="Remove services even if they run.")
@click.option(
    "-v", "--volumes", is_flag=True, help="Also remove the services' anonymous volumes; asks first."
)
@click.option(
    "--preview",
    is_flag=True,
    help="Remove only previews, without asking; one that is gone already is no error.",
)
@accept_option
@pass_client
def rm(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    times: _Times,
    yes: bool,
    force: bool,
    stop: bool,
    volumes: bool,
    preview: bool,
) -> None:
    """Remove stacks with their services, networks, secrets and configs, but not their volumes.

    Waits until all tasks have stopped, so that the stack can be deployed again at once. If somebody
    is deploying the stack, waits for that first.

    stackd keeps a removed stack for a day, or until its name is used again: 'stack rollback STACK'
    restores it. A preview is removed for good, with its volumes, images, logs and certificates.

    With services of the project, or with -f, -s or -v, it is Compose's command instead: it removes
    only services that 'stack stop' has stopped, and never a stack.
    """
    if preview:
        if force or stop or volumes or not names:
            raise UsageError("--preview takes the names of previews, and none of -f, -s and -v")
        remove_only_previews(client, names, timeout_s=times.timeout_s, wait_s=times.wait_s)
        return
    if not (force or stop or volumes or named_services(names, lambda: client)):
        if not names:
            raise UsageError("name a STACK to remove, or add -f for the project's stopped services")
        remove_stacks(client, names, timeout_s=times.timeout_s, yes=yes, wait_s=times.wait_s)
        return
    stack = stack_here(_NAME_THE_STACK)
    named = _deployed(client, stack, names)
    chosen = [one for one in named if stop or is_stopped(one["Spec"])]
    for name in _names([one for one in named if names and one not in chosen]):
        say(
            f"{name} is not stopped, so it stays; '{command_here('down', name)}' removes it",
            err=True,
        )
    if not chosen:
        say("No stopped services", err=True)
        return
    listed = ", ".join(_names(chosen))
    data = NO_VOLUMES
    if volumes:
        data = chosen_volumes(client, stack, _names(chosen), with_declared=False)
    if not data.confirm(listed, yes=yes):
        confirm(f"Remove {listed}?", yes=yes or force)
    _remove_services(client, stack, chosen, times, must_be_stopped=not stop)
    data.remove(client)


@click.command()
@click.argument("names", nargs=-1, metavar="[SERVICE]...")
@_time_options
@stop_timeout_option
@yes_option
@click.option(
    "-v",
    "--volumes",
    is_flag=True,
    help="Also remove the file's volumes and the anonymous ones; asks first.",
)
@click.option(
    "--rmi",
    type=click.Choice(("local", "all")),
    help="Also remove images from the cluster: those that are built without an 'image:' name, or "
    "all of the project. Images that other services use are kept.",
)
@default_flag("--remove-orphans", "without SERVICE, the whole stack is removed")
@accept_option
@pass_client
def down(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    times: _Times,
    stop_s: int | None,
    yes: bool,
    volumes: bool,
    rmi: str | None,
) -> None:
    """Remove the stack of the project in this directory, dependents first, or some of its services.

    With -v, default backups go with their volumes. Backups that a file or a user has asked for,
    external volumes and the data in mounted paths are kept. A preview is removed with all its data,
    as by 'stack rm'; without a terminal, that needs -p, -v or --yes.
    """
    stack = stack_here(_NAME_THE_STACK)
    if not names and find_preview(client, stack):
        remove_stacks(
            client,
            (stack,),
            yes=yes,
            is_named=volumes or bool(root_option("project_name")),
            timeout_s=times.timeout_s,
            wait_s=times.wait_s,
        )
        return
    chosen = _deployed(client, stack, names)
    full_names = sorted({*_names(chosen), *_declared_only(stack, names, chosen)}) if names else []
    images = images_to_remove(stack, chosen, full_names, is_all=rmi == "all") if rmi else []
    if images:
        check_removable(client, stack)
    data = chosen_volumes(client, stack, full_names, with_declared=True) if volumes else NO_VOLUMES
    name_cluster()
    has_data = data.confirm(", ".join(full_names) or stack, yes=yes)
    times = _Times(with_time_to_stop(times.timeout_s, stop_s), times.wait_s)
    with stopping_within(client, chosen, stop_s):
        if not names:
            remove_stacks(
                client,
                (stack,),
                yes=True,
                keeps_data=not has_data,
                timeout_s=times.timeout_s,
                wait_s=times.wait_s,
            )
        elif chosen:
            _remove_services(client, stack, chosen, times, must_be_stopped=False)
        else:
            say(f"Not deployed: {', '.join(full_names)}", err=True)
    data.remove(client)
    if images:
        remove_images(client, stack, images)


def _deployed(client: EngineClient, stack: str, names: Sequence[str]) -> list[Service]:
    """Return the named services of a stack that are deployed, or all if none is named.

    Raises:
        UsageError: a name is that of a stack, and of no service.
        StackError: a name is unknown.
    """
    deployed = client.stack_services(stack)
    for name in _declared_only(stack, names, deployed):
        _check_declared(client, stack, name.removeprefix(f"{stack}_"))
    wanted = {*names, *(scoped(stack, name) for name in names)}
    return [one for one in deployed if not names or one["Spec"]["Name"] in wanted]


def _declared_only(stack: str, names: Sequence[str], deployed: Sequence[Service]) -> list[str]:
    """Return the full names for those of `names` that mean none of the `deployed` services."""
    known = set(_names(deployed))
    return [scoped(stack, name) for name in names if known.isdisjoint({name, scoped(stack, name)})]


def _check_declared(client: EngineClient, stack: str, name: str) -> None:
    with suppress(UsageError):  # without compose files, only deployed services can be named
        if name in declared_services():
            return
    if name and client.stack_services(name):
        raise UsageError(
            f"{name} is a stack, and no service of the project, so nothing was removed:"
            f" 'stack rm {name}' without options removes the whole stack"
        )
    raise StackError(f"no such service: {name}; 'stack services {stack}' lists them")


def _remove_services(
    client: EngineClient,
    stack: str,
    services: Sequence[Service],
    times: _Times,
    *,
    must_be_stopped: bool,
) -> None:
    """Remove services under the stack's lock; another client may have started them before that."""
    with StackLease.acquire(
        client, stack, wait_s=times.wait_s, poller=Poller(), report=show_progress
    ) as lease:
        present = [client.service(one["ID"]) for one in services]
        started = [one for one in present if must_be_stopped and not is_stopped(one["Spec"])]
        if started:
            raise StackError(f"{_names(started)[0]} was started meanwhile, so nothing was removed")
        remove_services(client, stack, present, lease, timeout_s=times.timeout_s, report=say)
    print_warnings(_left_waiting(client, stack, _names(services)))


def _left_waiting(client: EngineClient, stack: str, removed: Sequence[str]) -> Iterator[str]:
    """Yield a warning for each service that requires one of the `removed` services."""
    for service in client.stack_services(stack):
        name = service["Spec"]["Name"]
        dependencies = dependencies_of(service["Spec"]["Labels"]).items()
        missing = [other for other, one in dependencies if one.required and other in removed]
        if missing:
            yield (
                f"{name} stays, but its next start or update waits for {', '.join(missing)}:"
                f" deploy that again, or run '{command_here('down', name)}'"
            )


def _names(services: Sequence[Service]) -> list[str]:
    return sorted(one["Spec"]["Name"] for one in services)
