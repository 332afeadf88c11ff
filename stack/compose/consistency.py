"""Checks a merged project for contradictions and undefined references.

`stack.compose.structure` has already checked each file by itself.
"""

import posixpath
from collections.abc import Callable, Collection, Iterator
from graphlib import CycleError, TopologicalSorter
from typing import NamedTuple

from stack.compose.normalise import NAMESPACES
from stack.compose.quantities import nano_cpus, size_bytes
from stack.compose.short_syntax import is_address
from stack.compose.tree import EMPTY, Mapping, Mark, fail
from stack.errors import ComposeError


def check_objects(root: Mapping) -> None:
    """Check volumes, configs and secrets.

    Raises:
        ComposeError: an object has conflicting settings, or none.
    """
    for name, entry in _entries(root, "volumes"):
        if entry.text_at("external") == "true":
            for key in entry.entries:
                if key not in ("name", "external") and not key.startswith("x-"):
                    problem = "conflicts with 'external': only 'name' may be set"
                    raise _error(entry, f"volumes.{name}", key, problem)
    for kind, sources in (
        ("configs", ("file", "environment", "content")),
        ("secrets", ("file", "environment")),
    ):
        for name, entry in _entries(root, kind):
            _check_file_object(f"{kind}.{name}", entry, sources)


def _check_file_object(path: str, entry: Mapping, sources: tuple[str, ...]) -> None:
    given = [one for one in sources if one in entry.entries]
    names_nothing = given == ["environment"] and not entry.text_at("environment")
    if names_nothing and path.startswith("secrets"):
        raise fail(entry.mark, f"{path}.environment", "missing variable name")
    if entry.text_at("external") == "true":
        return
    if len(given) > 1:
        raise fail(entry.mark, path, f"{' and '.join(given)} are mutually exclusive")
    has_command = path.startswith("secrets") and "x-command" in entry.entries
    if not given and not has_command and "driver" not in entry.entries:
        raise fail(entry.mark, path, f"needs one of {', '.join(sources)} or external")


def check_services(root: Mapping, known: Collection[str]) -> None:
    """Check services against each other and against the objects they use.

    `root` has only the services whose profiles are enabled, `known` the names of all.

    Raises:
        ComposeError: an undefined reference, or conflicting settings.
    """
    services = dict(_entries(root, "services"))
    for name, service in services.items():
        path = f"services.{name}"
        _check_image_and_build(service, path)
        _check_references(root, service, path)
        _check_contexts(root, service.below("build"), f"{path}.build.additional_contexts")
        _check_dependencies(services, known, service, path)
        _check_mounts(service, path)
        _check_ports(service, path)
        _check_health_test(service, path)
        _check_older_keys(service, path)
        _check_container_name(service, path)
        _check_device_requests(service, path)
        _check_watch_rules(service, path)
        for index, step in enumerate(service.items_at("pre_start")):
            if isinstance(step, Mapping):
                _check_references(root, step, f"{path}.pre_start[{index}]")
                _check_mounts(step, f"{path}.pre_start[{index}]")
    _check_order(services)


def _entries(root: Mapping, kind: str) -> Iterator[tuple[str, Mapping]]:
    for name, entry in root.entries_at(kind).items():
        if isinstance(entry.value, Mapping):
            yield name, entry.value


def _error(node: Mapping, path: str, key: str, problem: str) -> ComposeError:
    entry = node.entries.get(key)
    return fail(entry.key_mark if entry else node.mark, f"{path}.{key}", problem)


def _check_image_and_build(service: Mapping, path: str) -> None:
    build = service.below("build")
    if build is EMPTY and not service.text_at("image") and "provider" not in service.entries:
        raise fail(service.mark, path, "needs an image or 'build'")
    if build.text_at("dockerfile_inline") and build.text_at("dockerfile"):
        problem = "'dockerfile' and 'dockerfile_inline' are mutually exclusive"
        raise _error(build, f"{path}.build", "dockerfile", problem)
    platform = service.text_at("platform")
    platforms = build.texts_at("platforms")
    if platform and platforms and platform not in platforms:
        problem = f"must include the service's platform {platform!r}"
        raise _error(build, f"{path}.build", "platforms", problem)


def _check_references(root: Mapping, service: Mapping, path: str) -> None:
    if service.entries_at("networks") and service.text_at("network_mode"):
        problem = "'network_mode' and 'networks' are mutually exclusive"
        raise _error(service, path, "network_mode", problem)
    for kind in ("networks", "models"):
        for name, entry in service.entries_at(kind).items():
            if name not in root.entries_at(kind):
                problem = f"undefined {kind[:-1]} '{name}': declare it under {kind}:"
                raise fail(entry.key_mark, f"{path}.{kind}.{name}", problem)
    for index, mount in enumerate(service.items_at("volumes")):
        kind = mount.text_at("type")
        name = mount.text_at("source")
        is_volume = kind == "volume" or (kind == "cluster" and not name.startswith("group:"))
        if is_volume and name and name not in root.entries_at("volumes"):
            problem = f"undefined volume '{name}': declare it under volumes:"
            raise fail(mount.mark, f"{path}.volumes[{index}]", problem)
        has_source = isinstance(mount, Mapping) and "source" in mount.entries
        if kind == "bind" and not has_source:
            raise fail(mount.mark, f"{path}.volumes[{index}]", "a bind mount needs a source")
    build = service.below("build")
    for kind, owner, where in (
        ("configs", service, path),
        ("secrets", service, path),
        ("secrets", build, f"{path}.build"),
    ):
        for index, item in enumerate(owner.items_at(kind)):
            name = item.text_at("source")
            if name not in root.entries_at(kind):
                problem = f"undefined {kind[:-1]} '{name}': declare it under {kind}:"
                raise fail(item.mark, f"{where}.{kind}[{index}]", problem)


def _check_contexts(root: Mapping, build: Mapping, path: str) -> None:
    for name, entry in build.entries_at("additional_contexts").items():
        kind, colon, wanted = entry.value.text.partition(":")
        if not colon or kind != "service":
            continue
        services = root.entries_at("services")
        if wanted not in services:
            raise fail(entry.key_mark, f"{path}.{name}", f"undefined service '{wanted}'")
        if services[wanted].value.below("build") is EMPTY:
            raise fail(entry.key_mark, f"{path}.{name}", f"service '{wanted}' has no 'build'")


def _check_dependencies(
    services: dict[str, Mapping], known: Collection[str], service: Mapping, path: str
) -> None:
    for name, entry in service.entries_at("depends_on").items():
        may_miss = name in known and entry.value.text_at("required") == "false"
        if name not in services and not may_miss:
            problem = f"undefined service '{name}'"
            if name in known:
                problem = (
                    f"service '{name}' is disabled: enable its profile, or set required: false"
                )
            raise fail(entry.key_mark, f"{path}.depends_on.{name}", problem)
    for key in NAMESPACES:
        value = service.text_at(key)
        other = value.removeprefix("service:")
        if value.startswith("service:") and other not in services:
            raise _error(service, path, key, f"undefined service '{other}'")


def _check_mounts(service: Mapping, path: str) -> None:
    """Check that ``volumes`` and ``tmpfs`` do not mount the same path."""
    mounted: dict[str, tuple[str, Mark]] = {}
    for key in ("volumes", "tmpfs"):
        for index, item in enumerate(service.items_at(key)):
            target = item.text.partition(":")[0] or item.text_at("target")
            place = f"{key}[{index}]"
            first, mark = mounted.setdefault(posixpath.normpath(target), (place, item.mark))
            if first != place:
                problem = f"{target} is already mounted by {first} ({mark}): remove one of them"
                raise fail(item.mark, f"{path}.{place}", problem)


def _check_ports(service: Mapping, path: str) -> None:
    for index, port in enumerate(service.items_at("ports")):
        address = port.text_at("host_ip")
        if address and not is_address(address):
            problem = f"invalid IP address {address!r}"
            raise fail(port.mark, f"{path}.ports[{index}].host_ip", problem)


def _check_health_test(service: Mapping, path: str) -> None:
    health = service.below("healthcheck")
    test = health.items_at("test")
    if test and test[0].text not in ("NONE", "CMD", "CMD-SHELL"):
        problem = f"must begin with CMD, CMD-SHELL or NONE, not {test[0].text!r}"
        raise _error(health, f"{path}.healthcheck", "test", problem)


class _OlderKey(NamedTuple):
    """A key of a service that means the same as one in its ``deploy`` section."""

    name: str
    in_deploy: str  # the path of the other key
    parse: Callable[[str], int]


_OLDER_KEYS = (
    _OlderKey(name="scale", in_deploy="deploy.replicas", parse=int),
    _OlderKey(name="mem_limit", in_deploy="deploy.resources.limits.memory", parse=size_bytes),
    _OlderKey(
        name="mem_reservation", in_deploy="deploy.resources.reservations.memory", parse=size_bytes
    ),
    _OlderKey(name="cpus", in_deploy="deploy.resources.limits.cpus", parse=nano_cpus),
    _OlderKey(name="pids_limit", in_deploy="deploy.resources.limits.pids", parse=int),
)


def _check_older_keys(service: Mapping, path: str) -> None:
    """Check that a limit or the number of replicas is the same inside and outside of ``deploy``."""
    for key in _OLDER_KEYS:
        value = service.text_at(key.name)
        if not value:
            continue
        *section_names, last_name = key.in_deploy.split(".")
        section = service
        for name in section_names:
            section = section.below(name)
        deploy_value = section.text_at(last_name)
        if deploy_value and _parsed(key.parse, value) != _parsed(key.parse, deploy_value):
            problem = f"{value} conflicts with {key.in_deploy}: {deploy_value}"
            raise _error(service, path, key.name, problem)
        if not deploy_value and section is not EMPTY and key.name != "scale":
            problem = f"must be set in deploy as well: {key.in_deploy}: {value}"
            raise _error(service, path, key.name, problem)


def _check_container_name(service: Mapping, path: str) -> None:
    count = service.below("deploy").text_at("replicas") or service.text_at("scale") or "1"
    if service.text_at("container_name") and count.isdecimal() and int(count) > 1:
        problem = f"{count} containers cannot have the same name: remove it"
        raise _error(service, path, "container_name", problem)


def _check_device_requests(service: Mapping, path: str) -> None:
    reserved = service.below("deploy").below("resources").below("reservations")
    for where, requests in (
        (f"{path}.gpus", service.items_at("gpus")),
        (f"{path}.deploy.resources.reservations.devices", reserved.items_at("devices")),
    ):
        for index, request in enumerate(requests):
            if request.text_at("count") and request.items_at("device_ids"):
                problem = "'count' and 'device_ids' are mutually exclusive"
                raise fail(request.mark, f"{where}[{index}]", problem)


def _check_watch_rules(service: Mapping, path: str) -> None:
    for index, rule in enumerate(service.below("develop").items_at("watch")):
        action = rule.text_at("action")
        if action not in {"rebuild", "restart"} and not rule.text_at("target"):
            problem = f"action {action!r} needs a target"
            raise fail(rule.mark, f"{path}.develop.watch[{index}]", problem)


def _parsed(parse: Callable[[str], int], text: str) -> int | str:
    try:
        return parse(text)
    except ValueError:
        return text  # the reader of the value reports it


def _check_order(services: dict[str, Mapping]) -> None:
    """Find dependency cycles."""
    graph = TopologicalSorter[str](dict.fromkeys(services, ()))
    for name, service in services.items():
        for needed in service.entries_at("depends_on"):
            graph.add(needed, name)  # this direction lists a cycle from dependent to dependency
    try:
        graph.prepare()
    except CycleError as error:
        cycle = error.args[1]
        last = cycle[-2]  # the list ends with its first service again
        problem = f"dependency cycle: {' -> '.join(cycle)}"
        raise _error(services[last], f"services.{last}", "depends_on", problem) from None
