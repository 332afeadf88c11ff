"""Reads what a project builds: the ``build`` key of its services."""

from collections.abc import Mapping as AbstractMapping
from graphlib import CycleError, TopologicalSorter

import msgspec

from stack.compose.keys import ROOT
from stack.compose.reader import Reader
from stack.compose.tree import Mapping, Notice, Scalar, fail, is_null
from stack.compose.variables import Warn

_SERVICE = "service:"


class Build(msgspec.Struct, frozen=True, kw_only=True):
    """How to build an image; members are named as in a compose file.

    Values of `args` and `ssh` are None if the builder takes them from its environment. `secrets`
    has files or variables by secret: ``src=PATH`` or ``env=NAME``. `bases` has the images of
    other builds that are contexts of this one, by the context's name. `environment` has the
    variables of the project.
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


def read_builds(
    root: Mapping, environment: AbstractMapping[str, str], warn: Warn
) -> tuple[Build, ...]:
    """Return the builds of a resolved project whose images have names, each image once.

    A build comes after those whose images are its contexts.

    Raises:
        ComposeError: builds need each other, or a secret that only the cluster has.
    """
    found: dict[str, Build] = {}
    for name, entry in root.entries_at("services").items():
        if entry.value.map_at("build"):
            one = _read(root, name, environment, warn)
            found.setdefault(one.image, one)
    order = TopologicalSorter(dict.fromkeys(found, ()))  # otherwise as in the file
    for image, one in found.items():
        order.add(image, *one.bases.values())
    try:
        return tuple(found[image] for image in order.static_order())
    except CycleError as error:
        names = [found[image].service for image in reversed(error.args[1])]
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
