"""Finds the compose key, with file and line, from which a member of a request was translated.

Rules and managers name members, such as ``TaskTemplate.ContainerSpec.Env[3]``. Most keys are the
member's name in snake case; the tables here have the others. Items of lists that `stack.translate`
sorts are found by their values. If the files have no such key, the nearest one above it is used.

A request is the JSON body that creates a service, network, secret or config, and a member is a path
in it. `_LABEL` is the service label whose JSON holds the settings that the Engine API lacks.
"""

import ast
import contextlib
import json
import re
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from stack.check.project import KeyLocation
from stack.compose.http_routes import addresses_in
from stack.compose.tree import Mapping, Node, Scalar, Sequence
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import BACKUPS_LABEL
from stack.engine_api.well_known import EXTENSION_LABEL, VOLUME_LABEL

_LABEL: Final = f'Labels["{EXTENSION_LABEL}"]'
_RESERVED: Final = "deploy.resources.reservations"

_KEYS: Final = {
    # of a service
    "Labels": "deploy.labels",
    "Mode": "deploy.mode",
    "Mode.Replicated.Replicas": "deploy.replicas scale",
    "Mode.ReplicatedJob.MaxConcurrent": "deploy.replicas scale",
    "Mode.ReplicatedJob.TotalCompletions": "deploy.replicas scale",
    "UpdateConfig": "deploy.update_config",
    "RollbackConfig": "deploy.rollback_config",
    "EndpointSpec.Mode": "deploy.endpoint_mode",
    "EndpointSpec.Ports": "ports",
    "TaskTemplate.Networks": "networks network_mode",
    "TaskTemplate.LogDriver": "logging",
    "TaskTemplate.LogDriver.Name": "logging.driver",
    "TaskTemplate.RestartPolicy": "deploy.restart_policy restart",
    "TaskTemplate.Placement": "deploy.placement",
    "TaskTemplate.Placement.MaxReplicas": "deploy.placement.max_replicas_per_node",
    "TaskTemplate.Resources.Limits.MemoryBytes": "deploy.resources.limits.memory mem_limit",
    "TaskTemplate.Resources.Limits.NanoCPUs": "deploy.resources.limits.cpus cpus",
    "TaskTemplate.Resources.Limits.Pids": "deploy.resources.limits.pids pids_limit",
    "TaskTemplate.Resources.Reservations": _RESERVED,
    "TaskTemplate.Resources.Reservations.MemoryBytes": f"{_RESERVED}.memory mem_reservation",
    "TaskTemplate.Resources.Reservations.NanoCPUs": f"{_RESERVED}.cpus",
    "TaskTemplate.ContainerSpec": "",
    "TaskTemplate.ContainerSpec.Args": "command",
    "TaskTemplate.ContainerSpec.CapabilityAdd": "cap_add",
    "TaskTemplate.ContainerSpec.CapabilityDrop": "cap_drop",
    "TaskTemplate.ContainerSpec.Command": "entrypoint",
    "TaskTemplate.ContainerSpec.Dir": "working_dir",
    "TaskTemplate.ContainerSpec.DNSConfig.Nameservers": "dns",
    "TaskTemplate.ContainerSpec.DNSConfig.Options": "dns_opt",
    "TaskTemplate.ContainerSpec.DNSConfig.Search": "dns_search",
    "TaskTemplate.ContainerSpec.Env": "environment",
    "TaskTemplate.ContainerSpec.Groups": "group_add",
    "TaskTemplate.ContainerSpec.Hosts": "extra_hosts",
    "TaskTemplate.ContainerSpec.Mounts": "volumes tmpfs",
    "TaskTemplate.ContainerSpec.Privileges": "security_opt credential_spec",
    "TaskTemplate.ContainerSpec.Privileges.CredentialSpec": "credential_spec",
    _LABEL: "",
    f"{_LABEL}.container": "",
    f"{_LABEL}.container.blkio": "blkio_config",
    f"{_LABEL}.container.device_requests": f"{_RESERVED}.devices gpus",
    f"{_LABEL}.http": "x-stack.http",
    f"{_LABEL}.schedule": "x-stack.schedule",
    f"{_LABEL}.time_limit_ns": "x-stack.time_limit",
    f"{_LABEL}.shared_volumes": "volumes",
    f"{_LABEL}.hooks": "pre_start post_start pre_stop",
}
"""The beginnings of members, each with the keys that it may come from, separated by spaces."""

_KEYS_OF_OTHERS: Final = {
    "Data": "file content environment",
    "IPAM": "ipam",
    "Options": "driver_opts",
    "Templating": "template_driver",
}
"""The same for networks, secrets and configs."""

_VOLUME_KEYS: Final = {
    ".Source": "name",
    f".VolumeOptions.Labels.{BACKUPS_LABEL}": "x-stack",
    f".VolumeOptions.Labels.{VOLUME_LABEL}": "x-stack",
    ".VolumeOptions.Labels": "labels",
    ".VolumeOptions.DriverConfig.Options": "driver_opts",
}
"""Members of a mount that come from a key of its top-level volume; the first match counts."""

_WORDS: Final = {
    "AuxiliaryAddresses": "aux_addresses",
    "BindOptions": "bind",
    "IPRange": "ip_range",
    "Name": "target",
    "PublishedPort": "published",
    "TargetPort": "target",
    "TmpfsOptions": "tmpfs",
    "VolumeOptions": "volume",
    "allow": "x-allow",
    "allow_at": "host_ip",
    "hide_client": "x-hide-client",
    "host_ips": "host_ip",
}
"""Members further down whose keys have other names."""

_MOST_PARTS: Final = 32
_INDEX: Final = re.compile(r"\[(\d+)\]")
_WORD: Final = re.compile(r"\.(\w+)")
_STEP: Final = re.compile(rf"{re.escape(_LABEL)}\.pre_start\[(\d+)\](?:: |\.|$)")


class _At(NamedTuple):
    """A node of the tree with its place."""

    node: Node
    place: KeyLocation

    def below(self, *steps: str | int) -> _At | None:
        """The node at keys and indexes; None if there is none."""
        if not steps:
            return self
        node = self.node
        step = steps[0]
        path = self.place.path
        if isinstance(step, int) and isinstance(node, Sequence) and step < len(node.items):
            found = _At(node.items[step], KeyLocation(f"{path}[{step}]", node.items[step].mark))
        elif isinstance(step, str) and isinstance(node, Mapping) and step in node.entries:
            entry = node.entries[step]
            is_value = isinstance(entry.value, Scalar) and entry.value.value is not None
            mark = entry.value.mark if is_value else entry.key_mark  # a later file may have set it
            key = step if step.isprintable() else repr(step)
            found = _At(entry.value, KeyLocation(f"{path}.{key}".removeprefix("."), mark))
        else:
            return None
        return found.below(*steps[1:])

    def nearest(self, members: str) -> _At:
        """The node for the rest of a member, such as ``[0].File.UID``, or the last one found."""
        if index := _INDEX.match(members):
            found = self.below(int(index[1]))
            return found.nearest(members[index.end() :]) if found else self
        for key, rest in _keys_in(members):
            if found := self.below(key):
                return found.nearest(rest)
        if (word := _WORD.match(members)) is None:
            return self
        snake = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", word[1]).lower()
        found = self if word[1] == "File" else self.below(_WORDS.get(word[1], snake))
        return found.nearest(members[word.end() :]) if found else self


def _keys_in(members: str) -> Iterator[tuple[str, str]]:
    """Yield each way to split a member into a leading key and the rest, the longest key first.

    There are several ways because a key that the user chose, such as a label, may contain dots.
    """
    if members.startswith("["):  # a key in brackets is the last part of a member
        key = members[1:-1]
        yield key, ""
        with contextlib.suppress(ValueError, SyntaxError):
            yield str(ast.literal_eval(key)), ""
        return
    ends = [found.start() for found in re.finditer(r"[.\[]|$", members)]
    yield from ((members[1:end], members[end:]) for end in reversed(ends[1:_MOST_PARTS]))


def place_of(root: Mapping, kind: str, request: Json, member: str, skipped: int = 0) -> KeyLocation:
    """Return the place in the files of a member of the request that creates an object.

    Args:
        root: the merged files.
        kind: service, network, secret or config.
        request: the body; only its ``Name`` if the object is external.
        member: its place in the request, "" for the whole object.
        skipped: how many objects of this kind and name stand before it.
    """
    top = _At(root, KeyLocation("", root.mark))
    if kind != "service":
        return _of_declared(top, kind, request["Name"], member, skipped).place
    key = request["Name"].removeprefix(f"{root.text_at('name')}_")
    service = top.below("services", key) or top
    by_hand = member.startswith(_LABEL) and service.below("deploy", "labels", EXTENSION_LABEL)
    if by_hand and by_hand.node.text == request["Labels"][EXTENSION_LABEL]:
        return by_hand.place
    if step := _STEP.match(member):  # its lists are merged with those of the service
        owner = service.below("pre_start", int(step[1])) or service
        return _of_step(owner, member[step.end() :]).place
    if member == "Name":
        return service.place
    return (_of_item(top, service, request, member) or _key_of(service, member, _KEYS)).place


def place_of_key(root: Mapping, path: str) -> KeyLocation:
    """Return the place of a key, such as ``services.web.ports[0]``."""
    return _At(root, KeyLocation("", root.mark)).nearest(f".{path}").place


def _of_declared(top: _At, kind: str, name: str, member: str, skipped: int) -> _At:
    """Find a member of a network, secret or config, which has the full `name`."""
    keys = list(_keys_named(top.node, f"{kind}s", name))[skipped:]
    owner = top.below(f"{kind}s", *keys[:1]) or top
    is_named_after_key = bool(keys) and name == f"{top.node.text_at('name')}_{keys[0]}"
    if member == "Name" and is_named_after_key:
        return owner
    return _key_of(owner, member, {"Name": "name", **_KEYS_OF_OTHERS})


def _of_step(step: _At, member: str) -> _At:
    """Find a member of a ``pre_start`` step; an item of a list is placed at the list."""
    if not member.startswith((_LABEL, "TaskTemplate")):
        is_of_api = member[:1].isupper()  # the members of our label are in lower case
        member = f"TaskTemplate.{member}" if is_of_api else f"{_LABEL}.{member}"
    return _key_of(step, _INDEX.split(member)[0], _KEYS)


def _keys_named(root: Node, section: str, name: str) -> Iterator[str]:
    entries = root.entries_at(section).items()
    return (key for key, entry in entries if entry.value.text_at("name") == name)


def _key_of(owner: _At, member: str, table: dict[str, str]) -> _At:
    """Find a member by the longest beginning that a table has for it, or else by its own name."""
    starts = (one for one in table if f"{member}.".startswith((f"{one}.", f"{one}[")))
    start = max(starts, key=len, default=None)
    if start is None:
        return owner.nearest(f".{member}")
    for key in table[start].split(" "):
        if found := owner.below(*filter(None, key.split("."))):
            return found.nearest(member.removeprefix(start))
    return owner


def _of_item(top: _At, service: _At, request: Json, member: str) -> _At | None:
    """Find a member of an item in a list that has another order than in the files."""
    if member.startswith((f"{_LABEL}.networks.", f"{_LABEL}.networks[")):
        for key in service.node.entries_at("networks"):
            name = top.node.below("networks").below(key).text_at("name")
            prefix = f"{_LABEL}.networks.{name}."
            joined = service.below("networks", key)
            if member.startswith(prefix) and joined is not None:
                return joined.nearest(f".{member.removeprefix(prefix)}")
    if (index := _INDEX.search(member)) is None:
        return None
    start = member[: index.start()]
    number = int(index[1])
    rest = member[index.end() :]
    items: Any = request
    if start.startswith(_LABEL):
        items = json.loads(request["Labels"][EXTENSION_LABEL])
        start = start[len(_LABEL) + 1 :]
    for name in start.split("."):
        items = items.get(name) or {}
    if number >= len(items):
        return None
    if name == "Mounts":
        return _of_mount(top, service, items[: number + 1], rest)
    found = _item(top, service, name, items[: number + 1])
    if found is None and name in _SORTED:
        return _key_of(service, member[: index.start()], _KEYS)
    return found.nearest(rest) if found is not None else None


_SORTED: Final = ("CapabilityAdd", "CapabilityDrop", "Configs", "Networks", "Ports", "Secrets")


def _item(top: _At, service: _At, name: str, items: list[Any]) -> _At | None:
    """Find an item of the request's list `name` in the files.

    `items` is that list up to the wanted item, as earlier ones that look alike must be skipped.
    """
    item = items[-1]

    def find(key: str, fits: Callable[[Node], bool], skipped: int = 0) -> _At | None:
        found = [n for n, one in enumerate(service.node.items_at(key)) if fits(one)][skipped:]
        return service.below(key, found[0]) if found else None

    match name:
        case "Env":
            return service.below("environment", item.partition("=")[0])
        case "Ulimits":
            return service.below("ulimits", item["Name"])
        case "CapabilityAdd" | "CapabilityDrop":
            key = f"cap_{name.removeprefix('Capability').lower()}"
            spellings = {item, item[len("CAP_") :]}
            return find(key, lambda one: one.text.strip().upper() in spellings)
        case "security_opt":
            return find(name, lambda one: one.text == item)
        case "Ports":
            numbers = item["TargetPort"], item.get("PublishedPort", 0), item["Protocol"]
            mode = item["PublishMode"]
            return find(
                "ports", lambda one: _is_port(one, *numbers) and one.text_at("mode") == mode
            )
        case "ports":
            numbers = item["target"], item["published"], item.get("protocol", "tcp")
            return find("ports", lambda one: _is_port(one, *numbers))
        case "Networks":
            keys = _keys_named(top.node, "networks", item["Target"])
            attachments = (service.below("networks", key) for key in keys)
            joined = [attachment for attachment in attachments if attachment is not None]
            return joined[-1] if joined else None
        case "Secrets" | "Configs":
            called = f"{name[:-1]}Name"
            sources = set(_keys_named(top.node, name.lower(), item[called]))
            same = sum(one[called] == item[called] for one in items[:-1])
            found = find(name.lower(), lambda one: one.text_at("source") in sources, same)
            return service.below("credential_spec") if "Runtime" in item else found
        case "http":
            written = enumerate(service.node.below("x-stack").items_at(name))
            places = [n for n, one in written for _ in addresses_in(one)][len(items) - 1 :]
            return service.below("x-stack", name, *places[:1])
        case "device_requests":
            reserved = service.below(*_RESERVED.split("."))
            number = len(items) - 1 - len(reserved.node.items_at("devices") if reserved else ())
            return service.below("gpus", number) if number >= 0 else None
        case _:
            return None


def _is_port(port: Node, target: int, published: int, protocol: str) -> bool:
    """Whether an item of ``ports`` has these numbers; its published port may be a range."""
    first, _, last = (port.text_at("published") or "0").partition("-")
    is_published = int(first or 0) <= published <= int(last or first or 0)
    is_same = (port.text_at("target"), port.text_at("protocol")) == (str(target), protocol)
    return is_published and is_same


def _of_mount(top: _At, service: _At, items: list[Any], rest: str) -> _At | None:
    """Find a member of the last mount in `items`, which is the request's list up to that mount.

    The name, labels and options of a volume are found at its top-level declaration.
    """
    unmatched = dict(enumerate(service.node.items_at("volumes")))  # not all become mounts
    tmpfs_index = -1  # mounts that are not in `volumes` come from `tmpfs`, in order
    mount = None
    for item in items:
        fitting = (n for n, one in unmatched.items() if one.text_at("target") == item.get("Target"))
        if (number := next(fitting, None)) is None:
            tmpfs_index += 1
            mount = None
        else:
            mount = service.below("volumes", number)
            del unmatched[number]
    if mount is None:
        return service.below("tmpfs", tmpfs_index) or service.below("shm_size")
    source = mount.node.text_at("source")
    volume = top.below("volumes", source)
    if volume is None:
        return mount.nearest(rest)
    for start, key in _VOLUME_KEYS.items():
        found = volume.below(key)
        if rest.startswith(start) and found is not None:
            is_default_name = found.node.text.endswith(f"_{source}")  # no line of the files has it
            return volume if is_default_name else found.nearest(rest.removeprefix(start))
    return mount.nearest(rest)
