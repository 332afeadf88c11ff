"""Remembers on this machine which tags ``stack pull`` has looked up despite a policy.

Compose's pull leaves the new image in the engine, where the next ``up`` finds it whatever the
``pull_policy`` says. Here a pull changes nothing in the cluster, so it works with any token.
It leaves a note instead, with which the next deployment asks the registry.

A note names the outdated images that the stack ran at that time, and is not for a service that
runs another one. As in Compose, a ``pull_policy`` in the file lets a pull ship only ``latest``.
"""

import os
from collections.abc import Collection, Mapping
from functools import cached_property
from pathlib import Path
from urllib.parse import quote

import msgspec

from stack.deploy.images.image_digests import image_of
from stack.deploy.images.pull_policy import OF_DATABASE
from stack.deploy.planning.plan import ObservedStack
from stack.engine.client import EngineClient
from stack.engine.docker_contexts import config_directory
from stack.engine.payloads import Json
from stack.translate.object_names import full_image

Notes = Mapping[str, list[str]]
"""The outdated digests that services ran, by the full name of a pulled tag."""


class PulledTags:
    """The notes for one stack of one cluster, in a file beside Docker's ``config.json``."""

    def __init__(self, client: EngineClient, stack: str) -> None:
        self._client = client
        self._directory = Path(config_directory(os.environ), "stackyard-pulls")
        self._prefix = quote(f"{stack}.", safe="")

    @cached_property
    def path(self) -> Path:
        """The file; its name costs a request."""
        endpoint = self._client.endpoint
        swarm = self._client.info().get("Swarm") or {}
        cluster = swarm.get("Cluster") or {}  # tokens do not see it
        identity = cluster.get("ID") or endpoint.fingerprint or endpoint.url
        return self._directory / (self._prefix + quote(f"{identity}.json", safe=""))

    def read(self) -> Notes:
        """Return the notes; a missing or damaged file has none."""
        try:
            if not any(one.name.startswith(self._prefix) for one in self._directory.iterdir()):
                return {}
            return msgspec.json.decode(self.path.read_bytes(), type=dict[str, list[str]])
        except OSError, ValueError, msgspec.DecodeError:
            return {}

    def write(self, notes: Notes) -> None:
        """Replace the notes.

        Raises:
            OSError: the file cannot be written.
        """
        if notes == self.read():
            return
        if not notes:
            self.path.unlink(missing_ok=True)
            return
        self.path.parent.mkdir(parents=True, exist_ok=True)
        unfinished = self.path.with_suffix(f".{os.getpid()}")
        unfinished.write_bytes(msgspec.json.encode(notes))
        unfinished.replace(self.path)


def follows_pulls(spec: Json, policies: Mapping[str, str]) -> bool:
    """Whether a service has a policy that keeps its image until a pull."""
    policy = policies.get(spec["Name"], "always")
    if policy == OF_DATABASE:
        return "@" not in image_of(spec)
    is_latest = full_image(image_of(spec)).endswith(":latest")
    return is_latest and policy not in ("always", "never", "build")


def after_pull(notes: Notes, newest: Mapping[str, str], observed: ObservedStack) -> Notes:
    """Return the notes once a pull has found the `newest` digests of tags."""
    changed = dict(notes)
    for tag, digest in newest.items():
        running = set(_digests_of(tag, observed).values())
        changed[tag] = sorted(running - {digest})
    return changed


def is_pulled(spec: Json, notes: Notes, observed: ObservedStack) -> bool:
    """Whether a pull has found an image that a service has yet to get."""
    tag = tag_of(spec)
    running = _digests_of(tag, observed).get(spec["Name"])
    return tag in notes and (running is None or running in notes[tag])


def after_deployment(notes: Notes, deployed: Collection[Json], before: ObservedStack) -> Notes:
    """Return the notes that services still wait for, once these specs have been deployed.

    A spec without a digest has kept its image, as happens if the registry does not respond.
    """
    served = {spec["Name"] for spec in deployed if "@" in image_of(spec)}
    deployed_tags = set(map(tag_of, deployed))
    left = {}
    for tag, outdated in notes.items():
        waiting = {name for name, digest in _digests_of(tag, before).items() if digest in outdated}
        if tag not in deployed_tags or waiting - served:
            left[tag] = outdated
    return left


def tag_of(spec: Json) -> str:
    """Return the full name of a service's image, without its digest."""
    return full_image(image_of(spec).partition("@")[0])


def _digests_of(tag: str, observed: ObservedStack) -> dict[str, str]:
    """Return the digest of each service that has this tag, by name; "" if it has none."""
    specs = (service["Spec"] for service in observed.services.values())
    return {spec["Name"]: image_of(spec).partition("@")[2] for spec in specs if tag_of(spec) == tag}
