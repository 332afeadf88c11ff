"""Asks the cluster whether a stack is a preview, begins one, and moves its expiry.

`stack.console.preview` makes the project of a preview. The managers remove it when it expires.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import Event, Thread
from typing import Final, Self

from stack.compose.types import Compose
from stack.deploy.events import PreviewEvent
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import NotFound, NotStackd, StackError, UsageError

_RENEWALS_IN_A_LIFETIME: Final = 4
"""A preview outlives two renewals that fail, as they do while the managers elect a leader."""


def preview_request(lifetime_s: float, *, must_exist: bool) -> Json:
    """Return the member ``Preview`` of a deployment."""
    return {"Lifetime": int(lifetime_s * 1e9), "MustExist": must_exist}


class KeptPreview:
    """A context in which a command's preview does not expire, from the first call of `keep`.

    A build may take longer than the preview's lifetime, and holds no lease. So a thread moves the
    expiry until the context ends. If the command has begun the preview, and fails before it has
    deployed or copied anything, the preview is removed: it would count towards a token's quota.
    """

    def __init__(self) -> None:
        self._created_at = ""
        self._is_over = Event()
        self._undo: Callable[[], None] = lambda: None

    def keep(self, client: EngineClient, stack: str, lifetime_s: float) -> PreviewEvent:
        """Begin the preview or move its expiry. Only what is pushed or filled later expires too.

        Raises:
            StackError: the name is not free, or the preview has ended since the first call.
        """
        has_begun = bool(self._created_at)
        former = {} if has_begun else find_preview(client, stack) or {}
        kept = client.keep_preview(stack, preview_request(lifetime_s, must_exist=has_begun))
        if not has_begun:
            self._created_at = kept["CreatedAt"]
            if former.get("CreatedAt") != self._created_at:
                self._undo = partial(self._remove_if_empty, client, stack)
            arguments = (client.another(), stack, lifetime_s)
            Thread(target=self._renew, args=arguments, daemon=True).start()
        if kept["CreatedAt"] != self._created_at:
            raise StackError(
                f"preview {stack} was removed with its data and begun anew while this command ran:"
                " run the command again"
            )
        return PreviewEvent(stack=stack, expires_at=kept["ExpiresAt"])

    def _renew(self, client: EngineClient, stack: str, lifetime_s: float) -> None:
        with client:
            while not self._is_over.wait(lifetime_s / _RENEWALS_IN_A_LIFETIME):
                with suppress(StackError):  # the next `keep` fails if the preview has ended
                    client.keep_preview(stack, preview_request(lifetime_s, must_exist=True))

    def _remove_if_empty(self, client: EngineClient, stack: str) -> None:
        found = client.stack(stack)
        preview = found.get("Preview", {})
        is_used = found["Services"] or "Rollout" in found or "HasCopiedData" in preview
        if preview.get("CreatedAt") == self._created_at and not is_used:
            client.remove_preview(stack)  # refused while another client holds the lease

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        self._is_over.set()
        if isinstance(error, StackError):
            with suppress(StackError):  # the first error matters, and the preview still expires
                self._undo()


def find_preview(client: EngineClient, stack: str) -> Json | None:
    """Return the member ``Preview`` of a stack; None for another stack, or for none.

    Raises:
        NotStackd: commands that deploy or remove ask this first, and so refuse a Docker Swarm.
    """
    try:
        found: Json | None = client.stack(stack).get("Preview")
    except NotStackd:
        raise
    except NotFound:
        return None
    return found


def lifetime_of(client: EngineClient, stack: str) -> float:
    """Return how long a stack lives after each deployment, in seconds; 0 if it is no preview."""
    preview = find_preview(client, stack)
    lifetime_ns: int = preview["Lifetime"] if preview else 0
    return lifetime_ns / 1e9


def check_kind(compose: Compose, connect: Callable[[], EngineClient]) -> None:
    """Refuse the plain files for a preview, and a server that is not stackd.

    Raises:
        UsageError: the stack is a preview, and the project was not loaded as one.
        NotStackd: the server is a Docker Engine.
    """
    name = compose.name
    try:
        lifetime_s = lifetime_of(connect(), name)
    except NotStackd:
        raise
    except StackError:  # a later request reports that, after the mistakes in the files
        return
    if lifetime_s and not compose.is_preview:
        raise UsageError(
            f"{name} is a preview, and the files as they stand may share things with production:"
            " add --preview, or choose another name for an ordinary stack"
        )
