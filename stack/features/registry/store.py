"""``--store-images``: copies the images of a deployment from their registries to the managers.

The digests stay the same, so no service changes. The client downloads, so that a deploy token gets
only what its own logins can read.
"""

import json
import tempfile
from collections.abc import Sequence
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException
from io import BytesIO

from stack.console.terminal import show_progress
from stack.deploy.image_digests import image_of
from stack.deploy.plan import Step
from stack.deploy.step_images import step_specs
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.wording import format_size
from stack.errors import EngineError, StackError
from stack.features.registry.download import INSECURE, Repository
from stack.features.registry.push import CHUNK_BYTES, BlobSender, name_image
from stack.features.registry.relay import digest_of


def store_images(client: EngineClient, steps: Sequence[Step]) -> None:
    """Copy the pinned images of services and their ``pre_start`` steps that the cluster lacks."""
    services = [step.request or step.current["Spec"] for step in steps if step.kind == "service"]
    pre_start_steps = [spec for service in services for spec in step_specs(service)]
    for image in sorted({image_of(spec) for spec in (*services, *pre_start_steps)}):
        name, _, digest = image.partition("@")
        if not digest:
            show_progress(f"warning: image {name} is not stored, because it has no digest")
            continue
        try:
            _store(client, name, digest)
        except (OSError, HTTPException, ValueError, KeyError) as error:
            raise StackError(
                f"--store-images: cannot download {name} ({error}): this machine must reach its "
                f"registry and be logged in; list registries without TLS in {INSECURE}"
            ) from None


def _store(client: EngineClient, name: str, digest: str) -> None:
    """Copy an image for the platforms that the server asks for, unless it is already stored."""
    try:
        platforms = client.pushed_blob(digest, f"{name}@{digest}").get("StoreFor")
    except EngineError as error:
        if error.status in {HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND}:
            error.args = ("--store-images needs managers of Stackyard 0.4.0 or later",)
        raise
    if platforms is not None:
        with closing(BlobSender(client, show_progress)) as sender:
            _copy(Repository(name), sender, digest, platforms)
        name_image(client, f"{name}@{digest}", digest, show_progress)
        show_progress(f"{name}: stored in the cluster, {format_size(sender.sent_bytes)} sent")


def _copy(source: Repository, sender: BlobSender, digest: str, platforms: Sequence[str]) -> None:
    """Copy a manifest after its parts, since nodes pull an image once they find its manifest."""
    with source.open(f"manifests/{digest}") as response:
        content = response.read(CHUNK_BYTES)
    if digest_of(content) != digest:
        raise ValueError(f"the manifest does not have the digest {digest}")
    manifest = json.loads(content)
    if "manifests" in manifest:  # an index, with a manifest for each platform
        for part in manifest["manifests"] or ():
            if _is_wanted(part, platforms):
                _copy(source, sender, part["digest"], ())
    else:
        for part in (manifest["config"], *manifest["layers"]):
            if sender.size_of(part["digest"]) is None:
                _copy_blob(source, sender, part)
    sender.send(digest, len(content), BytesIO(content))


def _is_wanted(part: Json, platforms: Sequence[str]) -> bool:
    """Whether to copy a part of an index; `platforms` are like "linux/amd64", or empty for all."""
    platform = part.get("platform", {})
    architecture = platform.get("architecture", "")
    if not platforms or architecture in {"", "unknown"}:  # attestations have no platform
        return True
    return f"{platform.get('os', '')}/{architecture}" in platforms


def _copy_blob(source: Repository, sender: BlobSender, part: Json) -> None:
    sender.reserve(part["digest"], part["size"])
    with source.open(f"blobs/{part['digest']}") as response, tempfile.TemporaryFile() as file:
        while (left := part["size"] - file.tell()) > 0:
            if not file.write(response.read(min(left, CHUNK_BYTES))):
                raise ConnectionError("the registry closed the connection")
        sender.send(part["digest"], part["size"], file)
