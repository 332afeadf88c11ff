"""Pushes images of the local engine to the managers of a cluster, without an outside registry.

A release takes two round trips, however many images and layers it has. The first asks about the
blobs that `known_layers` expects. Then `image_source` gets the others from the engine, and the
second round trip sends them and names the images. Only large blobs take further round trips.

A dry run gets the blobs in the same way, because only that reveals the digests, but sends nothing.
A build that `rebuilds` finds to be the same as the running image is not sent either: the running
image gets its name.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, nullcontext
from functools import partial
from typing import BinaryIO, NamedTuple

from stack.deploy.building.build import UNKNOWN_DIGEST
from stack.deploy.images.image_digests import Distribution
from stack.engine.client import EngineClient
from stack.engine.local_engine import LocalEngine
from stack.engine.payloads import Json
from stack.engine_api.wording import format_size
from stack.errors import UsageError
from stack.features.registry.blob_sender import BlobSender, ImageName
from stack.features.registry.held_blobs import HeldBlobs
from stack.features.registry.image_source import image_source
from stack.features.registry.known_layers import KnownLayers
from stack.features.registry.rebuilds import Rebuilds
from stack.features.registry.relay import digest_of


class _Taken(NamedTuple):
    """An image that the engine has handed over."""

    image: str
    manifest: bytes
    digest: str  # to deploy: that of the manifest, or of the running image that stays
    blobs: Sequence[str]  # that no earlier image of the push has brought


class _LocalImage(NamedTuple):
    """An image by the IDs that its engine shows."""

    id: str
    diff_ids: Sequence[str]  # of its layers, the lowest first


class _DryRunSender(BlobSender):
    """Discards blobs, but still reports which the cluster has, as a manifest may depend on that."""

    def __init__(self, client: EngineClient) -> None:
        super().__init__(client, lambda _: None)
        self._sizes: dict[str, int] = {}

    def has_asked(self, digest: str) -> bool:
        return digest in self._sizes or super().has_asked(digest)

    def size_of(self, digest: str) -> int | None:
        return self._sizes[digest] if digest in self._sizes else super().size_of(digest)

    def send(self, digest: str, size: int, content: BinaryIO) -> None:  # noqa: ARG002 (of `Target`)
        self._sizes[digest] = size


def check_server(client: EngineClient, images: Iterable[str]) -> None:
    """Check that the server takes images of these names, before a long build or push.

    Raises:
        StackError: it cannot be reached, is not a manager of such a cluster, or refuses a name.
    """
    checks = name_checks(client, images)
    with client.reading_ahead(*checks):
        for check in checks:
            check()


def name_checks(client: EngineClient, images: Iterable[str]) -> list[Callable[[], object]]:
    """Return the requests of `check_server`, for a command that reads them ahead with others."""
    return [partial(client.pushed_blob, UNKNOWN_DIGEST, image) for image in images]


def push_images(
    engine: LocalEngine,
    client: EngineClient,
    images: list[str],
    notify: Callable[[str], None],
    stack: str = "",
    rebuilds: Rebuilds | None = None,
) -> dict[str, Distribution]:
    """Push images of a local engine to the cluster; returns them by the given name.

    With `stack` they count as built for that stack, and otherwise as pushed for all stacks.

    Raises:
        UsageError: the engine does not have an image.
        StackError: the cluster refuses one.
    """
    with closing(BlobSender(client, notify)) as sender, closing(HeldBlobs(sender)) as held:
        taken = _take(engine, images, sender, held, rebuilds)
        names = []
        for one in taken:
            inputs = rebuilds.inputs_of(one.image) if rebuilds is not None else ""
            names.append(ImageName(one.image, one.digest, stack=stack, inputs=inputs))
        named = sender.finish(held.small_blobs(), names)
    pushed = {}
    for one, found in zip(taken, named, strict=True):
        outcome = f"{format_size(sender.sent_bytes_of(one.blobs))} sent"
        if one.digest != digest_of(one.manifest):
            outcome += "; the running image has the same files and settings, and stays"
        notify(f"{one.image}: pushed, {outcome}")
        pushed[one.image] = Distribution(one.digest, tuple(found.get("Platforms") or ()))
    return pushed


def as_if_pushed(
    engine: LocalEngine, client: EngineClient, images: list[str], rebuilds: Rebuilds | None = None
) -> dict[str, Distribution]:
    """Return what `push_images` would, and change nothing in the cluster."""
    with closing(_DryRunSender(client)) as sender, closing(HeldBlobs(sender)) as held:
        taken = _take(engine, images, sender, held, rebuilds)
    return {
        one.image: Distribution(one.digest, _platforms(engine, one.image, one.manifest))
        for one in taken
    }


def _take(
    engine: LocalEngine,
    images: Sequence[str],
    sender: BlobSender,
    held: HeldBlobs,
    rebuilds: Rebuilds | None,
) -> list[_Taken]:
    """Have the engine hand over what the cluster lacks of images, unless the running ones stay."""
    local = {image: _inspect(engine, image) for image in images}
    taken = []
    with closing(KnownLayers()) as known, image_source(engine, held, known) as source:
        ids = (key for one in local.values() for key in (one.id, *one.diff_ids))
        likely = dict.fromkeys(known.likely_blobs(ids))
        with rebuilds.fetching_running(likely) if rebuilds is not None else nullcontext():
            present = likely.keys() - sender.lacking(likely)
        for image, shown in local.items():
            judge = rebuilds if rebuilds is not None and rebuilds.may_keep(image) else None
            # Above layers that were pushed before, the others are hardly ever in the cluster. An
            # engine on another host must not send a layer in vain, so its blobs are asked about.
            is_successor = not present.isdisjoint(known.likely_blobs(shown.diff_ids))
            is_rest_new = is_successor and engine.endpoint.scheme == "unix"
            held.begin_image(holds_large=judge is not None, is_rest_new=is_rest_new)
            manifest = source.send(image)
            _remember(known, shown, manifest, held)
            kept = judge.kept_digest(image, digest_of(manifest), held) if judge else ""
            if kept:
                held.discard_image()
                taken.append(_Taken(image, manifest, kept, ()))
            else:
                taken.append(_Taken(image, manifest, digest_of(manifest), held.end_image()))
    return taken


def _inspect(engine: LocalEngine, image: str) -> _LocalImage:
    shown = None if "@" in image else engine.inspect(image)
    if shown is None:
        raise UsageError(f"{image}: no such image on the Docker Engine at {engine.endpoint.url}")
    return _LocalImage(shown.get("Id", ""), (shown.get("RootFS") or {}).get("Layers") or ())


def _remember(known: KnownLayers, image: _LocalImage, manifest: bytes, held: HeldBlobs) -> None:
    """Note the blobs of an image for its next push.

    The engine shows the layers of one platform. Those of the others go by the same positions.
    """
    others = [digest_of(manifest)]
    for part in _parts(json.loads(manifest), held):
        others.append(part["config"]["digest"])
        for diff_id, layer in zip(image.diff_ids, part.get("layers") or (), strict=False):
            known.note_blobs(diff_id, [layer["digest"]])
    known.note_blobs(image.id, others)


def _parts(manifest: Json, held: HeldBlobs) -> Iterator[Json]:
    """Yield the manifest of each platform of an image."""
    if "config" in manifest:
        yield manifest
    for part in manifest.get("manifests") or ():
        is_attestation = (part.get("platform") or {}).get("architecture") == "unknown"
        file = None if is_attestation else held.open(part["digest"])
        if file is not None:
            with file:
                yield from _parts(json.load(file), held)


def _platforms(engine: LocalEngine, image: str, manifest: bytes) -> tuple[Json, ...]:
    """Return the platforms that an index lists; for a single image, the engine is asked."""
    listed = [part.get("platform") or {} for part in json.loads(manifest).get("manifests", ())]
    pairs = [(platform.get("architecture"), platform.get("os")) for platform in listed]
    return tuple(
        {"Architecture": architecture, "OS": system}
        for architecture, system in dict.fromkeys(pairs or [engine.platform(image)])
        if architecture and architecture != "unknown"  # attestations have "unknown"
    )
