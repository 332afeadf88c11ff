"""Asks before it removes stacks, and prints the progress of `stack.deploy.stopping.removal`."""

from contextlib import suppress

from stack.console.confirmation import confirm
from stack.console.preview_removal import remove_preview
from stack.console.terminal import say, show_progress
from stack.deploy.lease import StackLease, author
from stack.deploy.poller import Poller
from stack.deploy.previews import find_preview
from stack.deploy.stopping.removal import remove_stack
from stack.engine.client import EngineClient
from stack.engine_api.wording import counted
from stack.errors import EngineError, StackError


def remove_stacks(
    client: EngineClient,
    stacks: tuple[str, ...],
    *,
    timeout_s: float,
    yes: bool,
    wait_s: float,
    keeps_data: bool = True,
    is_named: bool = True,
) -> None:
    """Remove stacks one after another, each under its deployment lock.

    Without `keeps_data` the caller removes their volumes next. A preview goes with all its data,
    which needs consent unless the command line names it (`is_named`).
    """
    poller = Poller()
    looked_up = {stack: find_preview(client, stack) for stack in stacks}
    previews = {stack: preview for stack, preview in looked_up.items() if preview}
    services = {stack: len(client.stack_services(stack)) for stack in stacks}
    listed = ", ".join(
        f"{stack} ({counted(number, 'service')})" for stack, number in services.items()
    )
    data = f", and for good the data of {', '.join(previews)}" if previews else ""
    question = f"Remove {listed} with all secrets, configs and networks{data}?"
    unnamed = [] if is_named else [f"the data of the preview {stack}" for stack in previews]
    confirm(question, yes=yes, unnamed=unnamed)
    for stack in stacks:
        if stack in previews:
            remove_preview(client, stack, previews[stack], timeout_s=timeout_s, wait_s=wait_s)
            continue
        with StackLease.acquire(
            client, stack, wait_s=wait_s, poller=poller, report=show_progress
        ) as lease:
            if services[stack]:
                _save_revision(client, stack, lease.token)
            found = remove_stack(
                client, stack, timeout_s=timeout_s, report=say, poller=lease.poller
            )
        if not found:
            say(f"Nothing found in stack: {stack}", err=True)
        with suppress(EngineError):  # the stack is removed in any case
            if found and client.stack_history(stack):
                say(_way_back(stack, keeps_data=keeps_data), err=True)


def remove_only_previews(
    client: EngineClient, stacks: tuple[str, ...], *, timeout_s: float, wait_s: float
) -> None:
    """Remove previews without a question; one that has expired already is no error.

    Raises:
        StackError: one of the stacks is an ordinary one; nothing was removed.
    """
    previews = {stack: find_preview(client, stack) for stack in stacks}
    for stack, preview in previews.items():
        if preview is None and client.stack_services(stack):
            raise StackError(f"stack {stack} is no preview: 'stack rm {stack}' removes it")
    for stack, preview in previews.items():
        if preview is None:
            say(f"There is no preview {stack}", err=True)
        else:
            remove_preview(client, stack, preview, timeout_s=timeout_s, wait_s=wait_s)


def _way_back(stack: str, *, keeps_data: bool) -> str:
    if keeps_data:
        return f"To restore it within a day, with its secrets: stack rollback {stack}"
    return (
        f"Within a day, 'stack rollback {stack}' restores the services and secrets, but not the"
        " data of the volumes. Their default backups go too; 'stack backup ls' shows any others."
    )


def _save_revision(client: EngineClient, stack: str, lease: str) -> None:
    """Save the current state of a stack as a revision, in case other clients have changed it."""
    request = {"Services": [], "Message": "as it was removed", "Author": author(), "Lease": lease}
    with suppress(EngineError):  # the stack is removed in any case
        client.deploy_stack(stack, request)
