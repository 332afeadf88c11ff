"""``stack rm`` and ``stack down``: remove stacks; see `stack.deploy.removal`."""

import re
from typing import Final

import click

from stack.cli.anonymous_data import anonymous_volumes, check_reachable, has_data, remove_anonymous
from stack.compose.loader import load
from stack.console.command_context import pass_client
from stack.console.confirmation import can_ask, confirm, yes_option
from stack.console.duration_type import seconds_option
from stack.console.project_choice import chosen_source, stack_here
from stack.console.stack_removal import remove_stacks
from stack.console.terminal import say
from stack.console.wait_options import wait_lock_option
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import StackError, UsageError
from stack.features.volumes.commands import remove_volumes
from stack.translate.object_names import full_name, stack_label

_STOP_TIMEOUT_S: Final = 60.0
"""The default of --timeout, well above the ten seconds that a container usually gets to stop."""


@click.command()
@click.argument("stacks", nargs=-1, required=True, metavar="STACK...")
@seconds_option(
    "--timeout",
    "timeout_s",
    default=_STOP_TIMEOUT_S,
    text="How long to wait until all tasks have stopped, and again for each dependency.",
)
@yes_option
@wait_lock_option
@pass_client
def rm(
    client: EngineClient, stacks: tuple[str, ...], *, timeout_s: float, yes: bool, wait_s: float
) -> None:
    """Remove stacks with their services, networks, secrets and configs, but not their volumes.

    Waits until all tasks have stopped, so that the stack can be deployed again at once. If somebody
    is deploying the stack, waits for that first.

    stackd keeps a removed stack for a day, or until its name is used again: 'stack rollback STACK'
    restores it.
    """
    remove_stacks(client, stacks, timeout_s=timeout_s, yes=yes, wait_s=wait_s)


@click.command(params=[one for one in rm.params if one.name != "stacks"])
@click.option(
    "-v",
    "--volumes",
    is_flag=True,
    help="Also remove the file's volumes and the anonymous ones; asks first.",
)
@click.option("--remove-orphans", is_flag=True, expose_value=False, help="Always enabled.")
@pass_client
def down(
    client: EngineClient, *, volumes: bool, yes: bool, timeout_s: float, wait_s: float
) -> None:
    """Remove the stack of the project in this directory, dependents first, as 'stack rm' does.

    Backups, external volumes and the data in mounted paths are kept, even with -v.
    """
    stack = stack_here("name a stack with 'stack -p STACK'")
    if not volumes:
        remove_stacks(client, (stack,), yes=True, timeout_s=timeout_s, wait_s=wait_s)
        return
    declared = _own_volumes(client, stack)
    anonymous = _anonymous_volumes(client, stack)
    _check_allowed(declared)
    check_reachable(anonymous)
    if with_data := [*declared, *filter(has_data, anonymous)]:
        data = ", ".join(f"{one['Name']} on {one['Node']}" for one in with_data)
        if not (yes or can_ask()):
            raise UsageError(f"-v removes all data of {data}: without a terminal, add --yes")
        confirm(f"Remove {stack}, and all data of {data}?", yes=yes)
    remove_stacks(
        client, (stack,), yes=True, keeps_data=not with_data, timeout_s=timeout_s, wait_s=wait_s
    )
    remove_anonymous(client, _anonymous_volumes(client, stack), say)
    remove_volumes(client, declared)


def _anonymous_volumes(client: EngineClient, stack: str) -> list[Json]:
    return [one for one in anonymous_volumes(client) if one["Labels"].get(NAMESPACE_LABEL) == stack]


def _check_allowed(volumes: list[Json]) -> None:
    """Refuse before the stack is removed if its volumes would be refused afterwards."""
    if names := sorted({one["Name"] for one in volumes if one.get("IsProtected")}):
        raise StackError(
            f"a deploy token cannot remove {', '.join(names)}, so nothing was removed: leave out"
            " -v, or ask an administrator"
        )


def _own_volumes(client: EngineClient, stack: str) -> list[Json]:
    """Return the volumes that the file declares, unless other stacks use them."""
    declared = load(chosen_source(), stack).compose.volumes.values()
    names = {full_name(stack, one) for one in declared if not (one.external or one.project)}
    own_services = {one["Spec"]["Name"] for one in client.services({"label": stack_label(stack)})}

    def is_declared(volume: Json) -> bool:
        """Whether the file names the volume, possibly with {{.Task.Slot}} for a number in it."""
        is_of_stack = volume.get("Labels", {}).get(NAMESPACE_LABEL) == stack
        slots = re.findall("[0-9]+", volume["Name"]) if is_of_stack else ()
        of_slots = {name.replace("{{.Task.Slot}}", slot) for name in names for slot in slots}
        return volume["Name"] in names | of_slots

    volumes = client.volumes()["Volumes"]
    return [one for one in volumes if is_declared(one) and own_services.issuperset(one["Services"])]
