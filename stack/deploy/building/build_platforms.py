"""Chooses the platforms, such as ``linux/arm64``, for which each image is built.

These are the platforms that the compose file names, or else those of the nodes that may run the
image. A builder that can make only some of them makes these, with a warning. If it can make none,
the builds are refused before the first one starts.

This module matches text of Docker's plugin buildx.
"""

import os
import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from stack.compose.builds import Build
from stack.compose.tree import Mapping as Tree
from stack.deploy.building.build import UNKNOWN_DIGEST, describe_builder
from stack.deploy.building.dockerfile import read_dockerfile
from stack.engine.client import EngineClient
from stack.engine.endpoint import Endpoint
from stack.engine.local_engine import LocalEngine
from stack.engine.payloads import Node
from stack.errors import StackError
from stack.translate.object_names import full_image
lazy from stack.check.kept_storage import suits  # which takes time to load

_ARCHITECTURES: Final = {
    "x86_64": "amd64",
    "aarch64": "arm64",
    "armv7l": "arm/v7",
    "armv6l": "arm/v6",
    "i686": "386",
}
"""The names that images use for the architectures that kernels report."""

_CONTAINERD_STORE: Final = ["driver-type", "io.containerd.snapshotter.v1"]
_LISTED_PLATFORMS: Final = re.compile(r"^Platforms:(.*)$", re.MULTILINE)

_NO_BUILDX: Final = "that needs Docker's plugin buildx, which is not installed here"
_NO_EMULATOR: Final = (
    "the builder has no emulator to execute RUN for it (Debian and Ubuntu: install "
    "qemu-user-static; GitHub: docker/setup-qemu-action)"
)
_ONE_PLATFORM_ONLY: Final = (
    "an image with several platforms needs buildx, and an engine with the containerd image store"
)


class _Builder(NamedTuple):
    """What a builder can do, together with the engine that receives its images."""

    own_platform: str
    runnable: tuple[str, ...]  # platforms whose programs it runs; empty if that is unknown
    has_buildx: bool
    keeps_several: bool  # an image may have several platforms


def for_nodes(
    builds: Sequence[Build],
    root: Tree,
    client: EngineClient | None,
    engine: Endpoint,
    warn: Callable[[str], None],
) -> tuple[Build, ...]:
    """Give builds their platforms. Each build must come after its bases.

    `root` is the project. If no cluster tells its platforms, only those of the files count.

    Raises:
        StackError: the builder cannot make an image that any of its nodes could run.
    """
    cluster = _Cluster(client if builds else None)
    builders: dict[tuple[str, bool], _Builder] = {}
    as_base: dict[str, list[str]] = {}  # the platforms for which other builds need an image
    fitted = []
    for build in reversed(builds):
        image = full_image(build.image)
        required = _distinct(as_base.get(image, ()))
        of_nodes = cluster.platforms(_constraints_of_users(root, image))
        named = _named_platforms(build)
        if not (named or required or of_nodes):
            fitted.append(build)
            continue
        choice = (build.builder, bool(build.base_images))
        if choice not in builders:
            builders[choice] = _inspect_builder(build, engine)
        builder = builders[choice]
        mark = root.below("services").below(build.service).entries["build"].key_mark
        subject = f"{mark}: services.{build.service}.build: image {build.image}"
        try:
            platforms, problem = _choose(build, builder, named, required, of_nodes)
        except StackError as error:
            raise StackError(f"{subject} {error}. {_other_builder(client)}") from None
        if problem:
            warn(f"{subject} {problem}")
        for base in build.base_images:
            as_base.setdefault(full_image(base), []).extend(platforms)
        is_default = not named and platforms == (builder.own_platform,)
        fitted.append(build if is_default else replace(build, platforms=platforms))
    return tuple(reversed(fitted))


def platform_reads(client: EngineClient) -> list[Callable[[], object]]:
    """Return the requests of `for_nodes`, for a command that reads them ahead with others."""
    return [client.nodes, partial(_stored_platforms, client)]


def _stored_platforms(client: EngineClient) -> list[str]:
    """Return the platforms for which the managers store images."""
    return client.pushed_blob(UNKNOWN_DIGEST, f"image@{UNKNOWN_DIGEST}").get("StoreFor") or []


class _Cluster:
    """The platforms of a cluster's nodes, as far as the client may know them."""

    def __init__(self, client: EngineClient | None) -> None:
        self._nodes: list[Node] = []
        self._of_all_nodes: list[str] = []
        if client is None:
            return
        try:
            nodes = [node for node in client.nodes() if _platform_of(node)]
            if not nodes:  # a deploy token sees no details, but learns what it would have to store
                self._of_all_nodes = _stored_platforms(client)
        except StackError:  # commands that need the cluster report that
            return
        active = [node for node in nodes if node["Spec"].get("Availability") == "active"]
        self._nodes = active or nodes

    def platforms(self, constraints: Sequence[Sequence[str]]) -> tuple[str, ...]:
        """Return the platforms of the nodes that meet one of several lists of constraints.

        If no node does, all count, as one of them may get the missing label later.
        """
        if not constraints:
            return ()
        nodes = self._nodes
        if len(set(map(_platform_of, nodes))) > 1:
            nodes = [
                node for node in nodes if any(suits(one, node) for one in constraints)
            ] or nodes
        return _distinct(sorted((*map(_platform_of, nodes), *self._of_all_nodes)))


def _platform_of(node: Node) -> str:
    """Return the platform of a node, "" if the API does not show it."""
    platform = (node.get("Description") or {}).get("Platform") or {}
    architecture = platform.get("Architecture", "")
    if not architecture:
        return ""
    return f"{platform.get('OS') or 'linux'}/{_ARCHITECTURES.get(architecture, architecture)}"


def _constraints_of_users(root: Tree, image: str) -> list[tuple[str, ...]]:
    """Return the placement constraints of each service that runs an image, also in a step."""
    found = []
    for entry in root.entries_at("services").values():
        service = entry.value
        containers = (service, *service.items_at("pre_start"))
        if any(full_image(one.text_at("image")) == image for one in containers):
            found.append(service.below("deploy").below("placement").texts_at("constraints"))
    return found


def _named_platforms(build: Build) -> tuple[str, ...]:
    """Return the platforms that the user has chosen, in the files or in Docker's variable."""
    default = {**os.environ, **build.environment}.get("DOCKER_DEFAULT_PLATFORM")
    return _distinct(build.platforms or ([default] if default else []))


def _inspect_builder(build: Build, endpoint: Endpoint) -> _Builder:
    with LocalEngine(endpoint) as engine:
        info = engine.request("GET", "/info")
    architecture = info.get("Architecture", "")
    of_engine = f"linux/{_ARCHITECTURES.get(architecture, architecture)}"
    description = describe_builder(build, endpoint)
    listed = " ".join(_LISTED_PLATFORMS.findall(description or ""))
    runnable = tuple(re.findall(r"[\w/]+", listed))  # the builder's own platform comes first
    return _Builder(
        own_platform=runnable[0] if runnable else of_engine,
        runnable=runnable,
        has_buildx=description is not None,
        keeps_several=_CONTAINERD_STORE in (info.get("DriverStatus") or ()),
    )


def _choose(
    build: Build,
    builder: _Builder,
    named: tuple[str, ...],
    required: tuple[str, ...],
    of_nodes: tuple[str, ...],
) -> tuple[tuple[str, ...], str]:
    """Return the platforms of a build, and the end of a warning about its image or "".

    `named` are the platforms that the user has chosen. `required` are those of the builds that are
    made from this one, which count more than the nodes of its own service.

    Raises:
        StackError: the builder can make no image that would be of use.
    """
    asked = named or _distinct((*required, *of_nodes))
    useful = [one for one in asked if _is_among(one, required or of_nodes)] or list(asked)
    obstacles = {one: _obstacle(build, builder, one, is_named=named == (one,)) for one in asked}
    possible = [one for one in asked if not obstacles[one]]
    if len(possible) > 1 and not (builder.has_buildx and builder.keeps_several):
        best = max(
            possible, key=lambda one: (one in useful, _is_among(one, [builder.own_platform]))
        )
        obstacles |= {one: _ONE_PLATFORM_ONLY for one in possible if one != best}
        possible = [best]
    lacking = [one for one in useful if one not in possible]
    if lacking == useful or (lacking and required):
        reason = "you have chosen" if named else "its nodes need"
        raise StackError(
            f"cannot be built for {lacking[0]}, which {reason}: {obstacles[lacking[0]]}"
        )
    shown = " and ".join(possible)
    if lacking:
        return tuple(possible), (
            f"is built only for {shown}, so nodes with {lacking[0]} cannot run it: "
            f"{obstacles[lacking[0]]}. If that is as you want it, set `platform: {possible[0]}`"
            + (" in place of `platforms`" if named else "")
        )
    if of_nodes and not required and not any(_is_among(one, of_nodes) for one in possible):
        return tuple(possible), (
            f"is built for {shown}, which none of its nodes can run: "
            f"choose the platform {of_nodes[0]}, or name none"
        )
    return tuple(possible), ""


def _other_builder(client: EngineClient | None) -> str:
    """Return the advice to build on another machine; a deploy token may not use a node for that."""
    if client is None or client.endpoint.token:
        return "You can also build on a machine of that platform"
    return "You can also build on a node of that platform, with --build-on NODE"


def _obstacle(build: Build, builder: _Builder, platform: str, *, is_named: bool) -> str:
    """Return why a builder cannot make an image for a platform; "" if it may be able to."""
    if _is_among(platform, [builder.own_platform, *builder.runnable]):
        return ""
    if not builder.has_buildx:  # the legacy builder may make another platform without a word
        return "" if is_named else _NO_BUILDX
    dockerfile = read_dockerfile(build)
    needs_emulator = dockerfile is not None and dockerfile.runs_programs
    return _NO_EMULATOR if needs_emulator and builder.runnable else ""


def _distinct(platforms: Iterable[str]) -> tuple[str, ...]:
    """Return platforms without repetitions; ``linux/arm64/v8`` repeats ``linux/arm64``."""
    found = {_spelled_out(platform).removesuffix("/v8"): platform for platform in platforms}
    return tuple(found.values())


def _is_among(platform: str, others: Iterable[str]) -> bool:
    """Whether one of `others` has the architecture of a platform; nodes report no variants."""
    return _architecture(platform) in map(_architecture, others)


def _architecture(platform: str) -> str:
    return _spelled_out(platform).split("/")[1]


def _spelled_out(platform: str) -> str:
    """Return ``linux/amd64`` also for ``amd64`` and ``linux/x86_64``, which Docker accepts."""
    architecture = platform.lower().split("/", 1)[-1]
    return f"linux/{_ARCHITECTURES.get(architecture, architecture)}"
