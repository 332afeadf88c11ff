"""Reads what a project builds: the ``build`` key of its services."""

from __future__ import annotations

from collections.abc import Callable
from collections.abc import Mapping as AbstractMapping
from graphlib import CycleError, TopologicalSorter

import msgspec

from stack.compose.keys import ROOT
from stack.compose.reader import Reader
from stack.compose.tree import (
    Mapping,
    Node,
    Notice,
    Scalar,
    entries_at,
    fail,
    is_null,
    items_at,
    map_at,
    text_at,
    text_of,
    texts_at,
)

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
    root: Mapping, environment: AbstractMapping[str, str], warn: Callable[[Notice], None]
) -> tuple[Build, ...]:
    """Return the builds of a resolved project whose images have names, each image once.

    A build comes after those whose images are its contexts.

    Raises:
        ComposeError: builds need each other, or a secret that only the cluster has.
    """
    found: dict[str, Build] = {}
    for name, entry in entries_at(root, "services").items():
        build = map_at(entry.value, "build")
        if build is not None:
            secrets = _secrets(root, build, f"services.{name}.build.secrets", environment, warn)
            one = _read(root, name, entry.value, build, secrets, environment)
            found.setdefault(one.image, one)
    order = TopologicalSorter(dict.fromkeys(found, ()))  # otherwise as in the file
    for image, one in found.items():
        order.add(image, *one.bases.values())
    try:
        return tuple(found[image] for image in order.static_order())
    except CycleError as error:
        names = [found[image].service for image in reversed(error.args[1])]
        looping = map_at(map_at(map_at(root, "services"), names[0]), "build") or root
        raise fail(
            looping.entries["additional_contexts"].key_mark,
            f"services.{names[0]}.build.additional_contexts",
            f"builds need each other's images: {' -> '.join(names)}: remove one of the contexts",
        ) from None


_BUILD = ROOT.child("services").child("").child("build")


def _read(
    root: Mapping,
    name: str,
    service: Node,
    build: Mapping,
    secrets: dict[str, str],
    environment: AbstractMapping[str, str],
) -> Build:
    platform, services = text_at(service, "platform"), map_at(root, "services")
    bases = {
        key: text_at(map_at(services, place.removeprefix(_SERVICE)), "image")
        for key, entry in entries_at(build, "additional_contexts").items()
        if (place := text_of(entry.value)).startswith(_SERVICE)
    }
    contexts = _values(build, "additional_contexts")
    return Reader(build, f"services.{name}.build", _BUILD).read(
        Build,
        service=name,
        image=text_at(service, "image"),
        context=text_at(build, "context"),
        shm_size=text_at(build, "shm_size"),
        args=_values(build, "args"),
        labels=_values(build, "labels"),
        additional_contexts={key: place for key, place in contexts.items() if key not in bases},
        bases=bases,
        environment=environment,
        ssh=_values(build, "ssh"),
        secrets=secrets,
        ulimits=_ulimits(build),
        platforms=texts_at(build, "platforms") or ((platform,) if platform else ()),
        extra_hosts=tuple(text.replace("=", ":", 1) for text in texts_at(build, "extra_hosts")),
    )


def _secrets(
    root: Mapping,
    build: Mapping,
    path: str,
    environment: AbstractMapping[str, str],
    warn: Callable[[Notice], None],
) -> dict[str, str]:
    known = map_at(root, "secrets")
    found = {}
    for index, item in enumerate(items_at(build, "secrets")):
        source = text_at(item, "source")
        secret = map_at(known, source)
        variable, file = text_at(secret, "environment"), text_at(secret, "file")
        if text_at(secret, "external") == "true" or not (variable or file):
            problem = (
                f"a build cannot read secret '{source}' from the cluster or a driver: "
                "declare one with file: or environment:"
            )
            raise fail(item.mark, f"{path}[{index}]", problem)
        if variable and variable not in environment:
            problem = f"variable {variable} is not set: the build gets an empty secret '{source}'"
            warn(Notice(item.mark, f"{path}[{index}]: {problem}"))
        found[text_at(item, "target") or source] = f"env={variable}" if variable else f"src={file}"
    return found


def _ulimits(build: Mapping) -> dict[str, str]:
    found = {}
    for name, entry in entries_at(build, "ulimits").items():
        if isinstance(entry.value, Scalar):
            found[name] = entry.value.text
        else:
            found[name] = f"{text_at(entry.value, 'soft')}:{text_at(entry.value, 'hard')}"
    return found


def _values(node: Mapping, key: str) -> dict[str, str | None]:
    return {
        name: None if is_null(entry.value) else entry.value.text
        for name, entry in entries_at(node, key).items()
        if isinstance(entry.value, Scalar)
    }
