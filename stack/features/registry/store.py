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
from stack.deploy.images.image_digests import image_of
from stack.deploy.planning.plan import Step
from stack.deploy.planning.step_images import step_specs
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.attestations import attested_digest
from stack.engine_api.wording import format_size
from stack.errors import StackError
from stack.features.registry.blob_sender import CHUNK_BYTES, BlobSender, name_image
from stack.features.registry.download import INSECURE, RegistryRefusal, Repository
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
            problem = f"--store-images: cannot download {name} ({error})"
            raise StackError(f"{problem}: {_advice(error)}") from None


def _advice(error: Exception) -> str:
    """Return what helps after a download has failed."""
    if not isinstance(error, RegistryRefusal):
        return f"this machine must reach its registry; list registries without TLS in {INSECURE}"
    if error.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        return "this machine must be logged in to its registry, with `docker login`"
    if error.status == HTTPStatus.TOO_MANY_REQUESTS:
        return "deploy again later, or with a `docker login` that has a higher limit"
    if error.is_temporary:
        return "deploy again when the registry works; what was copied is kept for a day"
    return "push the image to its registry again, or deploy without --store-images"


def _store(client: EngineClient, name: str, digest: str) -> None:
    """Copy an image for the platforms that the server asks for, unless it is already stored."""
    platforms = client.pushed_blob(digest, f"{name}@{digest}")["StoreFor"]
    if platforms is not None:
        with closing(BlobSender(client, show_progress)) as sender:
            _copy(Repository(name), sender, digest, platforms)
        name_image(client, f"{name}@{digest}", digest, show_progress)
        show_progress(f"{name}: stored in the cluster, {format_size(sender.sent_bytes)} sent")


def _copy(source: Repository, sender: BlobSender, digest: str, platforms: Sequence[str]) -> None:
    """Copy a manifest after its parts, since nodes pull an image once they find its manifest.

    Of an index only the `platforms` are copied, such as "linux/amd64"; all if there are none.
    """
    with source.open(f"manifests/{digest}") as response:
        content = response.read(CHUNK_BYTES)
    if digest_of(content) != digest:
        raise ValueError(f"the manifest does not have the digest {digest}")
    manifest = json.loads(content)
    if "manifests" in manifest:  # an index, with a manifest for each platform
        for part in _needed_parts(manifest["manifests"] or (), platforms):
            _copy(source, sender, part["digest"], ())
    else:
        parts = {part["digest"]: part for part in (manifest["config"], *manifest["layers"])}
        for lacking in sender.lacking(parts):
            _copy_blob(source, sender, parts[lacking])
    sender.send(digest, len(content), BytesIO(content))


def _needed_parts(parts: Sequence[Json], platforms: Sequence[str]) -> list[Json]:
    """Return the parts of an index to copy; each costs a request that registries may count."""
    wanted = [part for part in parts if _is_wanted(part, platforms)]
    if not platforms:
        return wanted
    subjects = {"", *(part["digest"] for part in wanted)}
    return [part for part in wanted if attested_digest(part.get("annotations")) in subjects]


def _is_wanted(part: Json, platforms: Sequence[str]) -> bool:
    """Whether a part of an index is for one of some platforms, or for no platform."""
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
