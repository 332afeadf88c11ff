"""Sends the packs of a project's large mounted paths to the managers.

Packs hold the content of such a path. The built-in registry stores them like an image: the packs
are its blobs, and a manifest lists them.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from http import HTTPStatus
from io import BytesIO
from typing import Final

from stack.console.terminal import show_progress
from stack.engine.client import EngineClient
from stack.engine_api.packs import PACKS_LABEL, repository_of
from stack.engine_api.wording import format_size
from stack.errors import EngineError
from stack.features.registry.push import BlobSender, name_image
from stack.project_files.content import Packed
from stack.project_files.packing import content_of

_PROGRESS_EVERY_S: Final = 5.0


def send_packs(
    client: EngineClient,
    stack: str,
    packs: Sequence[Packed],
    notify: Callable[[str], None] = show_progress,
) -> None:
    """Send the packs that the managers lack.

    The managers keep a pack for an hour, and after that for as long as a secret names it.

    Raises:
        StackError: a file has changed since it was packed, or the managers have no room.
    """
    for packed in packs:
        try:
            _send_missing_blobs(client, packed, notify)
            _register_manifest(client, stack, packed, notify)
        except EngineError as error:
            error.args = (f"{packed.shown} cannot be stored on the managers: {error.args[0]}",)
            raise
    # Registering the earlier packs again restarts their hour, however long the rest has taken.
    for packed in packs[:-1]:
        _register_manifest(client, stack, packed, notify)


def has_packs(client: EngineClient, labels: Mapping[str, str]) -> bool:
    """Whether the managers have the packs that a secret with these labels names, if any.

    They lack them after the cluster was restored from a backup without images.
    """
    if PACKS_LABEL not in labels:
        return True
    try:
        return bool(client.pushed_blob(labels[PACKS_LABEL])["Complete"])
    except EngineError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        return True  # a token that may only read could not send them either


def _send_missing_blobs(
    client: EngineClient, packed: Packed, notify: Callable[[str], None]
) -> None:
    blobs = {one.digest: one for one in packed.blobs}
    with closing(BlobSender(client, notify)) as sender:
        lacking = [one for one in blobs.values() if sender.size_of(one.digest) is None]
        if not lacking:
            return
        total = format_size(sum(one.size_bytes for one in lacking))
        notify(f"Sending {total} of {packed.shown} to the managers")
        shown_at_s = time.monotonic()
        for blob in lacking:
            sender.send(blob.digest, blob.size_bytes, BytesIO(content_of(blob, packed.shown)))
            if time.monotonic() > shown_at_s + _PROGRESS_EVERY_S:
                notify(f"{packed.shown}: {format_size(sender.sent_bytes)} of {total} sent")
                shown_at_s = time.monotonic()


def _register_manifest(
    client: EngineClient, stack: str, packed: Packed, notify: Callable[[str], None]
) -> None:
    """Register a manifest under its digest instead of a tag, so that it replaces no other."""
    digest = packed.labels[PACKS_LABEL]
    name_image(client, f"{repository_of(stack)}@{digest}", digest, notify, shown=packed.shown)
