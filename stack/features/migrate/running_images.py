"""Finds the images that a project's containers run, for `survey`.

With the containerd image store, a build deletes the record of the image that had the tag, even if a
container runs it. An unchanged build gives the new record the same manifest, and so the same layers
and settings. After any other build the image is lost. The container's files cannot stand in for it:
they include secrets and what it has written, and its variables cannot be told from the image's.
"""

import json
import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from stack.deploy.images.image_digests import short_name
from stack.engine.payloads import Json
from stack.features.migrate.facts import Facts
from stack.hosts.host import Host

_PRESENT: Final = """
docker image inspect --format '{{json .}}' "$@" 2>/dev/null || docker version >/dev/null
"""

# Prints an image of the repository $1 whose manifest for the platform $2 has the digest $3.
# Releases of Docker before 28.1 cannot tell.
_WITH_MANIFEST: Final = """
for id in $(docker image ls -q --no-trunc "$1"); do
    digest=$(docker image inspect --platform "$2" --format '{{.Descriptor.Digest}}' "$id") || true
    [ "$digest" != "$3" ] || exec docker image inspect --format '{{json .}}' "$id"
done
"""


def images_of(host: Host, containers: Sequence[Json]) -> dict[str, Json]:
    """Return the inspected image of each inspected container by its ID, unless that is lost."""
    lines = host.run(_PRESENT, *{one["Image"] for one in containers}).split("\n")
    present = {image["Id"]: image for image in map(json.loads, filter(None, lines))}
    found = {}
    for container in containers:
        if image := present.get(container["Image"]) or _equal_image(host, container):
            found[container["Id"]] = image
    return found


def refusals_of_lost_images(facts: Facts) -> Iterator[str]:
    """Yield a sentence for each deployed service whose image is lost."""
    for service in facts.services:
        if any(one.id in facts.without_image for one in facts.containers_of(service.name)):
            yield (
                f"services.{service.name} runs an image that Docker no longer has, as after a build"
                " with other files. Run this on the server, which recreates its containers from"
                f" the present {service.image}, and keeps only their volumes:"
                f" {_recreation(facts, service.name)}"
            )


def _equal_image(host: Host, container: Json) -> Json | None:
    manifest = container.get("ImageManifestDescriptor") or {}
    described = manifest.get("platform")
    if not described:
        return None
    platform = "/".join(filter(None, map(described.get, ("os", "architecture", "variant"))))
    repository = short_name(container["Config"]["Image"])
    printed = host.run(_WITH_MANIFEST, repository, platform, manifest["digest"])
    return json.loads(printed) if printed else None


def _recreation(facts: Facts, service: str) -> str:
    """Return the command that recreates a service from the files that Compose has loaded."""
    words = ["docker", "compose", "-p", facts.compose.name, "--project-directory", "."]
    for option, paths in (("-f", facts.files), ("--env-file", facts.env_files)):
        for path in paths:
            words += [option, path.removeprefix(f"{facts.directory}/")]
    for profile in facts.profiles:
        words += ["--profile", profile]
    words += ["up", "-d", "--force-recreate", "--no-deps", service]
    return f"cd {shlex.quote(facts.directory)} && {shlex.join(words)}"
