"""Asks the cluster whether a stack is a preview, begins one, and moves its expiry.

`stack.console.preview` makes the project of a preview. The managers remove it when it expires.
"""

from collections.abc import Callable
from contextlib import suppress

from stack.compose.types import Compose
from stack.deploy.events import PreviewEvent
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import NotFound, StackError, UsageError


def preview_request(lifetime_s: float) -> Json:
    """Return the member ``Preview`` of a deployment."""
    return {"Lifetime": int(lifetime_s * 1e9)}


def keep_preview(client: EngineClient, stack: str, lifetime_s: float) -> PreviewEvent:
    """Begin a preview, or move its expiry. Only what is pushed or filled afterwards expires too."""
    kept = client.keep_preview(stack, preview_request(lifetime_s))
    return PreviewEvent(stack=stack, expires_at=kept["ExpiresAt"])


def lifetime_of(client: EngineClient, stack: str) -> float:
    """Return how long a stack lives after each deployment, in seconds; 0 if it is no preview."""
    try:
        found = client.stack(stack)
    except NotFound:
        return 0
    lifetime_ns: int = found.get("Preview", {}).get("Lifetime", 0)
    return lifetime_ns / 1e9


def check_kind(compose: Compose, connect: Callable[[], EngineClient]) -> None:
    """Refuse the plain files for a preview, and a preview for managers that would never remove it.

    Raises:
        UsageError: the stack is a preview, and the project was not loaded as one.
        StackError: the project was, and the server has no previews.
    """
    name = compose.name
    if compose.is_preview:
        if not connect().has_previews(name):
            raise StackError(
                f"--preview: the server would never remove {name}, as previews need this release"
                " on all managers: run `stack cluster upgrade`"
            )
        return
    lifetime_s = 0.0
    with suppress(StackError):  # a later request reports that, after the mistakes in the files
        lifetime_s = lifetime_of(connect(), name)
    if lifetime_s:
        raise UsageError(
            f"{name} is a preview, and the files as they stand may share things with production:"
            " add --preview, or choose another name for an ordinary stack"
        )
