"""Sends the packs of a project's large mounted paths to the managers.

Packs hold the content of such a path. The built-in registry stores them like an image: the packs
are its blobs, and a manifest lists them.

Only the blobs that no running manifest lists are sent. They go in batches of one round trip each,
and the last batch also registers the manifests.
"""

import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import closing
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple

import msgspec

from stack.console.terminal import show_progress
from stack.engine.client import EngineClient
from stack.engine_api.packs import PACK_BYTES, PACKS_LABEL, repository_of
from stack.engine_api.wording import format_size
from stack.errors import EngineError, NotFound
from stack.features.registry.blob_sender import BlobSender, ImageName
from stack.project_files.content import Blob, Packed
from stack.project_files.layout import some
from stack.project_files.packing import content_of

_PROGRESS_EVERY_S: Final = 5.0
_BATCH_BYTES: Final = 16 << 20
"""Blobs are in memory while their batch is sent."""

_MAX_UNASKED_BYTES: Final = PACK_BYTES + (1 << 20)
"""An edit changes a pack and a part of the listing. More may be left of an interrupted upload."""


class _Upload(NamedTuple):
    """A blob of the path `shown`."""

    blob: Blob
    shown: str


class _Described(msgspec.Struct):
    digest: str


class _Manifest(msgspec.Struct):
    config: _Described
    layers: list[_Described]


def send_packs(
    client: EngineClient,
    stack: str,
    packs: Sequence[Packed],
    notify: Callable[[str], None] = show_progress,
    *,
    stored: Collection[str] = (),
) -> None:
    """Send the packs that the managers lack; they should have the `stored` ones.

    The managers keep a pack for an hour, and after that for as long as a secret names it.

    Raises:
        StackError: a file has changed since it was packed, or the managers have no room.
    """
    try:
        try:
            _send(client, stack, packs, notify, stored)
        except EngineError as error:
            if not stored or error.status != HTTPStatus.BAD_REQUEST:
                raise
            _send(client, stack, packs, notify, ())  # a stored blob is lost, so all are asked for
    except EngineError as error:
        shown = some(packed.shown for packed in packs)
        error.args = (f"{shown} cannot be stored on the managers: {error.args[0]}",)
        raise


def manifest_reads(client: EngineClient, manifests: Iterable[str]) -> list[Callable[[], object]]:
    """Return the reads of `blobs_of`, for `EngineClient.reading_ahead`."""
    return [partial(_listed_in, client, digest) for digest in manifests]


def blobs_of(client: EngineClient, manifests: Collection[str]) -> dict[str, list[str]]:
    """Return the digests of the blobs of some manifests, with their own, in one round trip.

    A manifest that the managers lack is left out, as after a restore from a backup without images.
    """
    with client.reading_ahead(*manifest_reads(client, manifests)):
        listed = {digest: _listed_in(client, digest) for digest in manifests}
    return {digest: blobs for digest, blobs in listed.items() if blobs is not None}


def _send(
    client: EngineClient,
    stack: str,
    packs: Sequence[Packed],
    notify: Callable[[str], None],
    stored: Collection[str],
) -> None:
    every = (_Upload(blob, packed.shown) for packed in packs for blob in packed.blobs)
    new = {one.blob.digest: one for one in every if one.blob.digest not in stored}
    with closing(BlobSender(client, notify)) as sender:
        if stored and _size_of(new.values()) <= _MAX_UNASKED_BYTES:
            sender.assume_lacking(new)
        uploads = [new[digest] for digest in sender.lacking(new)]
        totals: Counter[str] = Counter()
        for upload in uploads:
            totals[upload.shown] += upload.blob.size_bytes
        for shown, size_bytes in totals.items():
            notify(f"Sending {format_size(size_bytes)} of {shown} to the managers")
        *earlier, last = _batches(uploads)
        shown_at_s = time.monotonic()
        for batch in earlier:
            sender.finish(_contents(batch), ())
            if time.monotonic() > shown_at_s + _PROGRESS_EVERY_S:
                notify(f"{format_size(sender.sent_bytes)} of {format_size(totals.total())} sent")
                shown_at_s = time.monotonic()
        sender.finish(_contents(last), [_name_of(stack, packed) for packed in packs])


def _size_of(uploads: Iterable[_Upload]) -> int:
    return sum(upload.blob.size_bytes for upload in uploads)


def _batches(uploads: Iterable[_Upload]) -> list[list[_Upload]]:
    """Group uploads in their order; without any there is one empty batch."""
    batches: list[list[_Upload]] = [[]]
    room_bytes = _BATCH_BYTES
    for upload in uploads:
        if upload.blob.size_bytes > room_bytes:
            batches.append([])
            room_bytes = _BATCH_BYTES
        batches[-1].append(upload)
        room_bytes -= upload.blob.size_bytes
    return batches


def _contents(batch: Iterable[_Upload]) -> dict[str, bytes]:
    return {upload.blob.digest: content_of(upload.blob, upload.shown) for upload in batch}


def _name_of(stack: str, packed: Packed) -> ImageName:
    """Name a manifest by its digest instead of a tag, so that it replaces no other."""
    digest = packed.labels[PACKS_LABEL]
    return ImageName(f"{repository_of(stack)}@{digest}", digest, packed.shown)


def _listed_in(client: EngineClient, digest: str) -> list[str] | None:
    """Return the blobs of a manifest, with itself; None if the managers lack it."""
    try:
        route = f"/stackyard/images/blobs/{digest}/content"
        manifest = msgspec.json.decode(
            client.request("GET", route, {"image": digest}), type=_Manifest
        )
    except NotFound, msgspec.DecodeError:
        return None
    except EngineError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        return []  # a token that may only read could not send them either
    return [digest, manifest.config.digest, *(layer.digest for layer in manifest.layers)]
