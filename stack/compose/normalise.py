"""Adds what compose files leave out: defaults, full names, the default network, dependencies.

`set_defaults` needs nothing but the files.  `normalise` adds full names, the default network and
dependencies.
"""

import re
from collections.abc import Collection, Iterator

from stack.compose.interpolation import Unfilled
from stack.compose.merge import content_of
from stack.compose.tree import Mapping, Node, Sequence, is_null

DEFAULT_NETWORK = "default"
NAMESPACES = ("network_mode", "ipc", "pid", "uts", "cgroup")
_OBJECTS = ("networks", "volumes", "configs", "secrets")


def set_defaults(root: Mapping) -> Mapping:
    """Add the defaults of ports, secrets, dependencies, builds and device requests."""
    return root.change_maps("services.*", _with_defaults)


def _with_defaults(service: Mapping) -> Mapping:
    for path, default in (
        ("pre_start.*", _with_defaults),
        ("ports.*", lambda port: _with_missing(port, mode="ingress", protocol="tcp")),
        (
            "secrets.*",
            lambda one: _with_missing(one, target=f"/run/secrets/{one.text_at('source')}"),
        ),
        ("depends_on.*", required_by_default),
        ("build", lambda build: _with_missing(build, context=".")),
    ):
        service = service.change_maps(path, default)
    for path in ("gpus", "deploy.resources.reservations.devices"):
        service = service.change_at(path, _requests)
    return service


def required_by_default(dependency: Mapping) -> Mapping:
    """Add the default of an entry of ``depends_on`` or ``env_file``."""
    return _with_missing(dependency, required=True)


def _with_missing(node: Mapping, **values: object) -> Mapping:
    missing = {name: value for name, value in values.items() if is_null(node.get(name))}
    return node.with_values(missing)


def _requests(node: Node) -> Node:
    """Add default counts to device requests, and merge equal requests for all devices."""
    if not isinstance(node, Sequence):
        return node
    kept: dict[object, Node] = {}
    for index, item in enumerate(node.items):
        request = _request(item) if isinstance(item, Mapping) else item
        is_for_all = request.text_at("count") == "-1"
        kept.setdefault(content_of(request) if is_for_all else index, request)
    return Sequence(tuple(kept.values()), node.mark)


def _request(request: Mapping) -> Mapping:
    count = request.text_at("count")
    if re.fullmatch(r"-?[0-9]{1,9}", count):
        return request.with_values({"count": int(count)})
    is_for_all = is_null(request.get("count")) and is_null(request.get("device_ids"))
    return request.with_values({"count": -1}) if is_for_all or count == "all" else request


def normalise(root: Mapping, name: str) -> Mapping:
    """Add what a project in canonical form implies; its `name` is the prefix of full names."""
    root = root.change_maps("services.*", _service)
    services = root.entries_at("services").values()
    if any(DEFAULT_NETWORK in entry.value.entries_at("networks") for entry in services):
        networks = root.map_at("networks") or Mapping({}, root.mark)
        if DEFAULT_NETWORK not in networks.entries:
            root = root.with_values({"networks": networks.with_values({DEFAULT_NETWORK: {}})})
    for kind in _OBJECTS:
        root = root.change_maps(
            kind, lambda section: section.map_values(lambda key, one: _named(key, one, name))
        )
    return root.with_values({"name": name})


def without_absent_dependencies(root: Mapping, disabled: Collection[str]) -> Mapping:
    """Remove optional dependencies on services whose profiles are not enabled."""

    def present(needed: Mapping) -> Mapping:
        absent = (name for name in needed.entries if name in disabled)
        optional = (one for one in absent if needed.below(one).text_at("required") == "false")
        return needed.without(*optional)

    return root.change_maps("services.*.depends_on", present) if disabled else root


def with_image_names(root: Mapping, project: str) -> Mapping:
    """Name the images of services that only have a ``build``: PROJECT-SERVICE, as Compose does."""

    def named(key: str, service: Mapping) -> Mapping:
        if service.text_at("image") or service.map_at("build") is None:
            return service
        return service.with_values({"image": f"{project}-{key}".lower()})

    return root.change_services(named)


def _named(key: str, node: Node, project: str) -> Node:
    if not isinstance(node, Mapping):
        node = Mapping({}, node.mark)
    if node.text_at("name") or isinstance(node.text_at("external"), Unfilled):
        return node
    is_external = node.text_at("external") == "true"
    return node.with_values({"name": key if is_external else f"{project}_{key}"})


def _service(service: Mapping) -> Mapping:
    """Add a service's default network, implied dependencies and default Dockerfile."""
    changes: dict[str, object] = {}
    is_placed = service.entries_at("networks") or service.text_at("network_mode")
    if not is_placed and "provider" not in service.entries:
        changes["networks"] = {DEFAULT_NETWORK: None}
    if service.text_at("pull_policy") == "if_not_present":
        changes["pull_policy"] = "missing"
    known = service.entries_at("depends_on")
    implied: dict[str, object] = {}
    for name, restart in _implied(service):
        if name not in known:
            how = {"condition": "service_started", "restart": restart, "required": True}
            implied.setdefault(name, how)
    if implied and not any("$" in name for name in (*known, *implied)):  # else not filled in yet
        # placed at the service: they are not written under depends_on
        changes["depends_on"] = Mapping(dict(known), service.mark).with_values(implied)
    return service.with_values(changes).change_maps("build", _build)


def _build(build: Mapping) -> Mapping:
    has_dockerfile = build.text_at("dockerfile") or build.text_at("dockerfile_inline")
    return build if has_dockerfile else build.with_values({"dockerfile": "Dockerfile"})


def _implied(service: Mapping) -> Iterator[tuple[str, bool]]:
    """Services that this one depends on implicitly, and whether it restarts with them."""
    for text in service.texts_at("links"):
        name, colon, alias = text.partition(":")
        has_alias = bool(colon) and ":" not in alias
        yield (name if has_alias else text), True
    for key in NAMESPACES:
        value = service.text_at(key)
        if value.startswith("service:"):
            yield value.removeprefix("service:"), True
    for text in service.texts_at("volumes_from"):
        if not text.startswith("container:"):
            yield text.partition(":")[0], False
