"""Stores the images that Compose's containers run in the cluster, and pins the services to them.

An image is taken by its ID, because its tag may name another image by now.
"""

from collections.abc import Iterable, Mapping
from contextlib import closing

import msgspec

from stack.console.terminal import say
from stack.deploy.images.image_digests import Distribution, image_of, short_name
from stack.deploy.planning.plan import ObservedStack
from stack.engine.client import EngineClient
from stack.engine.local_engine import LocalEngine
from stack.engine.payloads import Json
from stack.features.migrate.facts import Facts
from stack.features.registry.blob_sender import BlobSender, name_image
from stack.features.registry.image_source import image_source
from stack.features.registry.known_layers import KnownLayers
from stack.features.registry.relay import digest_of
from stack.translate.object_names import pinned_image, scoped
from stack.translate.stack_spec import StackSpec

_SHORT_ID = slice(len("sha256:"), len("sha256:") + 12)


def store_images(
    engine: LocalEngine, client: EngineClient, facts: Facts
) -> dict[str, Distribution]:
    """Push the image of each deployed service; return them by the services' full names."""
    stack = facts.compose.name
    stored: dict[str, Distribution] = {}
    digests: dict[str, str] = {}  # by image ID
    with (
        closing(BlobSender(client, say)) as sender,
        closing(KnownLayers()) as known,
        image_source(engine, sender, known) as source,
    ):
        for service in facts.services:
            image_id = facts.containers_of(service.name)[0].image_id
            name = service.image.partition("@")[0]
            shown = engine.request("GET", f"/images/{image_id}/json")
            if image_id not in digests:
                digests[image_id] = digest_of(source.send(_tag_of(engine, shown, name)))
            digest = digests[image_id]
            is_built = service.image in facts.compose.built_images
            if not is_built and _is_of_registry(shown, name):
                name += f"@{digest}"  # so that it does not hide the registry's newer images
            found = name_image(client, name, digest, say, stack=stack)
            platforms = tuple(found.get("Platforms") or ())
            stored[scoped(stack, service.name)] = Distribution(digest, platforms)
            say(f"{service.name}: image {service.image}, {image_id[_SHORT_ID]}")
    return stored


class StoredImages:
    """Gives a deployment the results of `store_images`, and asks no registry."""

    def __init__(self, stored: Mapping[str, Distribution]) -> None:
        self._stored = stored

    def expect(self, _wanted: StackSpec, _observed: ObservedStack) -> None:
        """Announce nothing, as no request is needed."""

    def pinned(self, wanted: StackSpec, _observed: ObservedStack | None = None) -> StackSpec:
        """Return the stack with the stored images."""
        return msgspec.structs.replace(wanted, services=tuple(map(self._pin, wanted.services)))

    def refresh(self) -> None:
        """Do nothing, as the images are fixed."""

    def logins(self, _services: Iterable[Json]) -> dict[str, str]:
        """Return no logins, as nodes get the images from the managers."""
        return {}

    def _pin(self, spec: Json) -> Json:
        stored = self._stored[spec["Name"]]
        template = spec["TaskTemplate"]
        image = pinned_image(image_of(spec).partition("@")[0], stored.digest)
        placement = {"Platforms": list(stored.platforms), **(template.get("Placement") or {})}
        container = {**template["ContainerSpec"], "Image": image}
        return {
            **spec,
            "TaskTemplate": {**template, "ContainerSpec": container, "Placement": placement},
        }


def _tag_of(engine: LocalEngine, shown: Json, name: str) -> str:
    """Return a tag of an inspected image, and give the image one if it has none."""
    if tags := shown.get("RepoTags"):
        return str(tags[0])
    tag = f"migrated-{shown['Id'][_SHORT_ID]}"
    engine.tag(shown["Id"], short_name(name), tag)
    return f"{short_name(name)}:{tag}"


def _is_of_registry(shown: Json, name: str) -> bool:
    return any(short_name(one) == short_name(name) for one in shown.get("RepoDigests") or ())
