"""Reads what a project builds: the ``build`` key of its services."""

import posixpath
from collections.abc import Iterator
from collections.abc import Mapping as AbstractMapping
from graphlib import CycleError, TopologicalSorter
from typing import Final

import msgspec

from stack.compose.keys import ROOT
from stack.compose.reader import Reader
from stack.compose.tree import Mapping, Mark, Node, Notice, Scalar, Sequence, fail, is_null
from stack.compose.variables import Warn

_SERVICE = "service:"

_BESIDE_CONTENT: Final = ("tags", "cache_from", "cache_to", "no_cache", "no_cache_filter", "pull")
"""Keys of ``build`` that do not describe the image, so its services may differ in them."""

GIVE_OWN_IMAGE: Final = "give each build an `image:` of its own, or remove one `build:`"


class Build(msgspec.Struct, frozen=True, kw_only=True):
    """How to build an image; members are named as in a compose file.

    Values of `args` and `ssh` are None if the builder takes them from its environment. `secrets`
    has files or variables by secret: ``src=PATH`` or ``env=NAME``. `bases` has the images of
    other builds that are contexts of this one, by the context's name. `environment` has the
    variables of the project.

    `dependencies` are the built images of the services that ``depends_on`` leads to, and `parents`
    those of them that the Dockerfile names; `stack.deploy.building.build_order` finds these.
    `builder`, `memory` and `progress` come from the command line.
    """

    service: str
    image: str
    context: str
    dockerfile: str = ""
    dockerfile_inline: str = ""
    target: str = ""
    network: str = ""
    isolation: str = ""
    shm_size: str = ""
    provenance: str = ""
    sbom: str = ""
    args: AbstractMapping[str, str | None] = {}
    labels: AbstractMapping[str, str | None] = {}
    additional_contexts: AbstractMapping[str, str | None] = {}
    bases: AbstractMapping[str, str] = {}
    environment: AbstractMapping[str, str] = {}
    ssh: AbstractMapping[str, str | None] = {}
    secrets: AbstractMapping[str, str] = {}
    ulimits: AbstractMapping[str, str] = {}
    cache_from: tuple[str, ...] = ()
    cache_to: tuple[str, ...] = ()
    entitlements: tuple[str, ...] = ()
    platforms: tuple[str, ...] = ()
    tags: tuple[str, ...] = ()
    extra_hosts: tuple[str, ...] = ()
    no_cache_filter: tuple[str, ...] = ()
    no_cache: bool = False
    pull: bool = False
    privileged: bool = False
    dependencies: tuple[str, ...] = ()
    parents: tuple[str, ...] = ()
    builder: str = ""
    memory: str = ""
    progress: str = ""

    @property
    def base_images(self) -> tuple[str, ...]:
        """The images of other builds that this one is made from."""
        return (*self.bases.values(), *self.parents)


def read_builds(
    root: Mapping, environment: AbstractMapping[str, str], warn: Warn
) -> tuple[Build, ...]:
    """Return the builds of a resolved project whose images have names, each image once.

    They are in the order of the files; `stack.deploy.building.build_order` sorts them.

    Raises:
        ComposeError: different builds have one name, builds need each other, or one needs a secret
            that only the cluster has.
    """
    for service, mark, problem in conflicting_builds(root):
        raise fail(mark, f"services.{service}.build", f"{problem}: {GIVE_OWN_IMAGE}")
    found: dict[str, Build] = {}
    for name, entry in root.entries_at("services").items():
        if entry.value.map_at("build"):
            one = _read(root, name, environment, warn)
            image = _short_name(one.image)
            found[image] = _joined(found[image], one) if image in found else one
    _refuse_circle(root, found)
    return tuple(found.values())


def conflicting_builds(root: Mapping) -> Iterator[tuple[str, Mark, str]]:
    """Yield service, place and problem for each build whose name a different build has too.

    The problem names the keys that differ but no values, as arguments may be secret.
    """
    services = root.below("services")
    built = [name for name in services.entries if services.below(name).map_at("build")]
    owners: dict[str, str] = {}
    for name in built:
        owners.setdefault(_short_name(services.below(name).text_at("image")), name)
    for name in built:
        service = services.below(name)
        for image in (service.text_at("image"), *service.below("build").texts_at("tags")):
            owner = owners.get(_short_name(image), name)
            if not image or owner == name:
                continue
            other = services.below(owner)
            if keys := _differences(service.below("build"), other.below("build")):
                problem = (
                    f"image {image} is also built by services.{owner}.build "
                    f"({other.entries['build'].key_mark}), which differs in {', '.join(keys)}"
                )
                yield name, service.entries["build"].key_mark, problem
                break


def dependency_images(services: Mapping, name: str) -> tuple[str, ...]:
    """Return the built images of the services that a service depends on, also through others."""
    reached: dict[str, Mapping] = {}
    waiting = list(services.below(name).entries_at("depends_on"))
    while waiting:
        other = waiting.pop(0)
        if other not in reached:
            reached[other] = services.below(other)
            waiting += reached[other].entries_at("depends_on")
    built = (entry.value for entry in services.entries.values() if entry.value.map_at("build"))
    built_images = {_short_name(service.text_at("image")) for service in built}
    built_images.discard(_short_name(services.below(name).text_at("image")))
    images = dict.fromkeys(service.text_at("image") for service in reached.values())
    return tuple(image for image in images if _short_name(image) in built_images)


def _short_name(image: str) -> str:
    """Return an image's name without the parts that Docker fills in."""
    return image.removeprefix("docker.io/").removeprefix("library/").removesuffix(":latest")


def _differences(one: Mapping, other: Mapping) -> list[str]:
    """Return the keys in which two builds describe different images."""
    first = _content(one)
    second = _content(other)
    return [key for key in {**first, **second} if first.get(key) != second.get(key)]


def _content(build: Mapping) -> dict[str, object]:
    found = {}
    for key, entry in build.without(*_BESIDE_CONTENT).entries.items():
        value = _as_text(entry.value)
        if key in {"context", "dockerfile"}:
            value = posixpath.normpath(entry.value.text)
        if value and value != "false" and not key.startswith("x-"):
            found[key] = value
    return found


def _as_text(node: Node) -> object:
    """Return a tree as plain values in which 1 and "1" are equal."""
    if isinstance(node, Mapping):
        return {key: _as_text(entry.value) for key, entry in node.entries.items()}
    if isinstance(node, Sequence):
        return [_as_text(item) for item in node.items]
    return None if is_null(node) else node.text


def _joined(first: Build, second: Build) -> Build:
    """Return one build that serves two services with the same image."""
    members = {}
    for name in (*_BESIDE_CONTENT, "platforms", "dependencies"):
        own = getattr(first, name)
        other = getattr(second, name)
        members[name] = (
            tuple(dict.fromkeys(own + other)) if isinstance(own, tuple) else own or other
        )
    return msgspec.structs.replace(first, **members)


def _refuse_circle(root: Mapping, builds: AbstractMapping[str, Build]) -> None:
    contexts = {image: map(_short_name, one.bases.values()) for image, one in builds.items()}
    try:
        TopologicalSorter(contexts).prepare()
    except CycleError as error:
        names = [builds[image].service for image in reversed(error.args[1])]
        looping = root.below("services").below(names[0]).map_at("build") or root
        raise fail(
            looping.entries["additional_contexts"].key_mark,
            f"services.{names[0]}.build.additional_contexts",
            f"builds need each other's images: {' -> '.join(names)}: remove one of the contexts",
        ) from None


_BUILD = ROOT.child("services").child("").child("build")


def _read(root: Mapping, name: str, environment: AbstractMapping[str, str], warn: Warn) -> Build:
    services = root.below("services")
    service = services.below(name)
    build = service.below("build")
    platform = service.text_at("platform")
    bases = {}
    for key, entry in build.entries_at("additional_contexts").items():
        place = entry.value.text
        if place.startswith(_SERVICE):
            bases[key] = services.below(place.removeprefix(_SERVICE)).text_at("image")
    platforms = build.texts_at("platforms")
    if platform and not platforms:
        platforms = (platform,)
    contexts = _values(build, "additional_contexts")
    return Reader(build, f"services.{name}.build", _BUILD).read(
        Build,
        service=name,
        image=service.text_at("image"),
        context=build.text_at("context"),
        shm_size=build.text_at("shm_size"),
        args=_values(build, "args"),
        labels=_values(build, "labels"),
        additional_contexts={key: place for key, place in contexts.items() if key not in bases},
        bases=bases,
        environment=environment,
        ssh=_values(build, "ssh"),
        secrets=_secrets(root, build, f"services.{name}.build.secrets", environment, warn),
        ulimits={
            key: one.value.text or f"{one.value.text_at('soft')}:{one.value.text_at('hard')}"
            for key, one in build.entries_at("ulimits").items()
        },
        platforms=platforms,
        dependencies=dependency_images(services, name),
        extra_hosts=tuple(text.replace("=", ":", 1) for text in build.texts_at("extra_hosts")),
    )


def _secrets(
    root: Mapping, build: Mapping, path: str, environment: AbstractMapping[str, str], warn: Warn
) -> dict[str, str]:
    found = {}
    for index, item in enumerate(build.items_at("secrets")):
        source = item.text_at("source")
        secret = root.below("secrets").below(source)
        variable = secret.text_at("environment")
        file = secret.text_at("file")
        if secret.text_at("external") == "true" or not (variable or file):
            problem = (
                f"a build cannot read secret '{source}' from the cluster or a driver: "
                "declare one with file: or environment:"
            )
            raise fail(item.mark, f"{path}[{index}]", problem)
        if variable and variable not in environment:
            problem = f"variable {variable} is not set: the build gets an empty secret '{source}'"
            warn(Notice(item.mark, f"{path}[{index}]: {problem}"))
        found[item.text_at("target") or source] = f"env={variable}" if variable else f"src={file}"
    return found


def _values(node: Mapping, key: str) -> dict[str, str | None]:
    return {
        name: None if is_null(entry.value) else entry.value.text
        for name, entry in node.entries_at(key).items()
        if isinstance(entry.value, Scalar)
    }
