"""Adds what compose files leave out: defaults, full names, the default network, dependencies.

`set_defaults` needs nothing but the files.  `normalise` adds full names, the default network and
dependencies.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from stack.compose.interpolation import Unfilled
from stack.compose.merge import content_of
from stack.compose.tree import (
    Mapping,
    Node,
    Sequence,
    change_at,
    change_maps,
    change_services,
    entries_at,
    is_null,
    map_at,
    map_values,
    text_at,
    texts_at,
    with_values,
    without,
)

DEFAULT_NETWORK = "default"
NAMESPACES = ("network_mode", "ipc", "pid", "uts", "cgroup")
_OBJECTS = ("networks", "volumes", "configs", "secrets")


def set_defaults(root: Mapping) -> Mapping:
    """Add the defaults of ports, secrets, dependencies, builds and device requests."""
    return change_maps(root, "services.*", _with_defaults)


def _with_defaults(service: Mapping) -> Mapping:
    for path, default in (
        ("pre_start.*", _with_defaults),
        ("ports.*", lambda port: _missing(port, mode="ingress", protocol="tcp")),
        ("secrets.*", lambda one: _missing(one, target=f"/run/secrets/{text_at(one, 'source')}")),
        ("depends_on.*", required_by_default),
        ("build", lambda build: _missing(build, context=".")),
    ):
        service = change_maps(service, path, default)
    for path in ("gpus", "deploy.resources.reservations.devices"):
        service = change_at(service, path, _requests)
    return service


def required_by_default(dependency: Mapping) -> Mapping:
    """Add the default of an entry of ``depends_on``."""
    return _missing(dependency, required=True)


def _missing(node: Mapping, **values: object) -> Mapping:
    missing = {name: value for name, value in values.items() if is_null(node.get(name))}
    return with_values(node, missing)


def _requests(node: Node) -> Node:
    """Add the counts; equal requests for all devices, however they are spelled, are one."""
    if not isinstance(node, Sequence):
        return node
    kept: dict[object, Node] = {}
    for index, item in enumerate(node.items):
        request = _request(item) if isinstance(item, Mapping) else item
        is_for_all = text_at(request, "count") == "-1"
        kept.setdefault(content_of(request) if is_for_all else index, request)
    return Sequence(tuple(kept.values()), node.mark)


def _request(request: Mapping) -> Mapping:
    count = text_at(request, "count")
    if re.fullmatch(r"-?[0-9]{1,9}", count):
        return with_values(request, {"count": int(count)})
    is_for_all = is_null(request.get("count")) and is_null(request.get("device_ids"))
    return with_values(request, {"count": -1}) if is_for_all or count == "all" else request


def normalise(root: Mapping, name: str) -> Mapping:
    """Add what a project implies.

    Args:
        root: a tree in canonical form.
        name: the project's name, the prefix of full names.
    """
    root = change_maps(root, "services.*", _service)
    services = entries_at(root, "services").values()
    if any(DEFAULT_NETWORK in entries_at(entry.value, "networks") for entry in services):
        networks = map_at(root, "networks") or Mapping({}, root.mark)
        if DEFAULT_NETWORK not in networks.entries:
            root = with_values(root, {"networks": with_values(networks, {DEFAULT_NETWORK: {}})})
    for kind in _OBJECTS:
        root = change_maps(
            root, kind, lambda section: map_values(section, lambda key, one: _named(key, one, name))
        )
    return with_values(root, {"name": name})


def without_absent_dependencies(root: Mapping, disabled: Collection[str]) -> Mapping:
    """Remove dependencies that are not required on services whose profiles are not enabled."""

    def present(needed: Mapping) -> Mapping:
        absent = (name for name in needed.entries if name in disabled)
        optional = (one for one in absent if text_at(needed.get(one), "required") == "false")
        return without(needed, *optional)

    return change_maps(root, "services.*.depends_on", present) if disabled else root


def with_image_names(root: Mapping, project: str) -> Mapping:
    """Name the images of services that only have a ``build``: PROJECT-SERVICE, as Compose does."""

    def named(key: str, service: Mapping) -> Mapping:
        if text_at(service, "image") or map_at(service, "build") is None:
            return service
        return with_values(service, {"image": f"{project}-{key}".lower()})

    return change_services(root, named)


def _named(key: str, node: Node, project: str) -> Node:
    if not isinstance(node, Mapping):
        node = Mapping({}, node.mark)
    if text_at(node, "name") or isinstance(text_at(node, "external"), Unfilled):
        return node
    is_external = text_at(node, "external") == "true"
    return with_values(node, {"name": key if is_external else f"{project}_{key}"})


def _service(service: Mapping) -> Mapping:
    changes: dict[str, object] = {}
    is_placed = entries_at(service, "networks") or text_at(service, "network_mode")
    if not is_placed and "provider" not in service.entries:
        changes["networks"] = {DEFAULT_NETWORK: None}
    if text_at(service, "pull_policy") == "if_not_present":
        changes["pull_policy"] = "missing"
    known = entries_at(service, "depends_on")
    implied: dict[str, object] = {}
    for name, restart in _implied(service):
        if name not in known:
            how = {"condition": "service_started", "restart": restart, "required": True}
            implied.setdefault(name, how)
    if implied and not any("$" in name for name in (*known, *implied)):  # else not filled in yet
        # placed at the service: they are not written under depends_on
        changes["depends_on"] = with_values(Mapping(dict(known), service.mark), implied)
    return change_maps(with_values(service, changes), "build", _build)


def _build(build: Mapping) -> Mapping:
    has_dockerfile = text_at(build, "dockerfile") or text_at(build, "dockerfile_inline")
    return build if has_dockerfile else with_values(build, {"dockerfile": "Dockerfile"})


def _implied(service: Mapping) -> Iterator[tuple[str, bool]]:
    """Services that this one depends on implicitly, and whether it restarts with them."""
    for text in texts_at(service, "links"):
        name, colon, alias = text.partition(":")
        yield name if colon and ":" not in alias else text, True
    for key in NAMESPACES:
        value = text_at(service, key)
        if value.startswith("service:"):
            yield value.removeprefix("service:"), True
    for text in texts_at(service, "volumes_from"):
        if not text.startswith("container:"):
            yield text.partition(":")[0], False
