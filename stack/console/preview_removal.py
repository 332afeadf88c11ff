"""Has the cluster remove a preview with all its data, and waits until it has."""

from contextlib import suppress

from stack.console.terminal import say, show_progress
from stack.deploy.lease import StackLease
from stack.deploy.poller import Poller
from stack.deploy.previews import find_preview
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import NotFound, TimedOut


def remove_preview(
    client: EngineClient, stack: str, preview: Json, *, timeout_s: float, wait_s: float
) -> None:
    """Remove a preview, which `find_preview` has returned; nodes that are down follow later.

    Raises:
        TimedOut: something is still there when the time is over.
    """
    poller = Poller()
    if "EndedAt" not in preview:
        lease = StackLease.acquire(
            client, stack, wait_s=wait_s, poller=poller, report=show_progress
        )
        with lease, suppress(NotFound):  # it has expired meanwhile
            client.remove_preview(stack)
    say(f"Removing preview {stack} with its volumes, images, logs and certificates")
    left: Json = {}

    def is_removed() -> bool:
        nonlocal left
        left = find_preview(client, stack) or {}
        return bool(left.get("IsRemoved", True))  # without the member, a new preview has the name

    def late() -> TimedOut:
        reason = left.get("Error") or "its containers have not all stopped"
        return TimedOut(
            f"preview {stack} is not removed after {timeout_s:g} s: {reason}; the cluster goes on,"
            " and 'stack ls' shows the preview until it has finished"
        )

    poller.wait_until(is_removed, late, timeout_s)
    if absent := left.get("AbsentNodes"):
        say(f"What it has on {', '.join(absent)} is removed once that is ready again", err=True)
