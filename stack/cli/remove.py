"""``stack rm``: removes stacks; see `stack.deploy.removal`."""

import click

from stack.console.command_context import pass_client
from stack.console.confirmation import yes_option
from stack.console.duration_type import seconds_option
from stack.console.stack_removal import remove_stacks
from stack.console.wait_options import wait_lock_option
from stack.engine.client import EngineClient


@click.command()
@click.argument("stacks", nargs=-1, required=True, metavar="STACK...")
@seconds_option(
    "--timeout",
    "timeout_s",
    default=60.0,
    text="How long to wait until all tasks have stopped, and again for each dependency.",
)
@yes_option
@wait_lock_option
@pass_client
def rm(
    client: EngineClient,
    stacks: tuple[str, ...],
    *,
    timeout_s: float,
    yes: bool,
    wait_s: float,
) -> None:
    """Remove stacks with their services, networks, secrets and configs, but not their volumes.

    Waits until all tasks have stopped, so that the stack can be deployed again at once. If somebody
    is deploying the stack, waits for that first.

    stackd keeps a removed stack for a day, or until its name is used again: 'stack rollback STACK'
    restores it.
    """
    remove_stacks(client, stacks, timeout_s=timeout_s, yes=yes, wait_s=wait_s)
