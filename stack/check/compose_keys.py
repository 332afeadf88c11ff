"""Finds the compose key, with file and line, from which a member of a request was translated.

Rules and managers name members, such as ``TaskTemplate.ContainerSpec.Env[3]``. Most keys are the
member's name in snake case; the tables here have the others. Items of lists that `stack.translate`
sorts are found by their values. Where the files have no such key, the nearest one above it counts.
"""

from __future__ import annotations

import ast
import contextlib
import json
import re
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from stack.check.project import Place
from stack.compose.http_routes import addresses_in
from stack.compose.tree import Mapping, Node, Scalar, Sequence
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import BACKUPS_LABEL, FORMER_KEYS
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
    f"{_LABEL}.shared_volumes": "volumes",
    f"{_LABEL}.hooks": "pre_start post_start pre_stop",
}
"""The beginnings of members, and the keys that they may come from."""

_KEYS_OF_OTHERS: Final = {
    "Data": "file content environment",
    "IPAM": "ipam",
    "Options": "driver_opts",
    "Templating": "template_driver",
}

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
    **FORMER_KEYS,
}
"""Members further down whose keys have other names."""

_MOST_PARTS: Final = 32
_INDEX: Final = re.compile(r"\[(\d+)\]")
_WORD: Final = re.compile(r"\.(\w+)")
_STEP: Final = re.compile(rf"{re.escape(_LABEL)}\.pre_start\[(\d+)\](?:: |\.|$)")


class _At(NamedTuple):
    """A node of the tree with its place."""

    node: Node
    place: Place

    def below(self, *steps: str | int) -> _At | None:
        """The node at keys and indexes; None if there is none."""
        if not steps:
            return self
        node = self.node
        step = steps[0]
        path = self.place.path
        if isinstance(step, int) and isinstance(node, Sequence) and step < len(node.items):
            found = _At(node.items[step], Place(f"{path}[{step}]", node.items[step].mark))
        elif isinstance(step, str) and isinstance(node, Mapping) and step in node.entries:
            entry = node.entries[step]
            is_value = isinstance(entry.value, Scalar) and entry.value.value is not None
            mark = entry.value.mark if is_value else entry.key_mark  # a later file may have set it
            key = step if step.isprintable() else repr(step)
            found = _At(entry.value, Place(f"{path}.{key}".removeprefix("."), mark))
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
    """Yield the keys with which a text may begin, and the rest; those of users may have dots."""
    if members.startswith("["):  # these end a member
        key = members[1:-1]
        yield key, ""
        with contextlib.suppress(ValueError, SyntaxError):
            yield str(ast.literal_eval(key)), ""
        return
    ends = [found.start() for found in re.finditer(r"[.\[]|$", members)]
    yield from ((members[1:end], members[end:]) for end in reversed(ends[1:_MOST_PARTS]))


def place_of(root: Mapping, kind: str, request: Json, member: str, skipped: int = 0) -> Place:
    """Return the place in the files of a member of the request that creates an object.

    Args:
        root: the merged files.
        kind: service, network, secret or config.
        request: the body; only its ``Name`` if the object is external.
        member: its place in the request, "" for the whole object.
        skipped: how many objects of this kind and name stand before it.
    """
    top = _At(root, Place("", root.mark))
    if kind != "service":
        keys = list(_keys_named(root, f"{kind}s", request["Name"]))[skipped:]
        owner = top.below(f"{kind}s", *keys[:1]) or top
        if member == "Name" and request["Name"] == f"{root.text_at('name')}_{keys and keys[0]}":
            return owner.place  # the name is made of the key
        return _key_of(owner, member, {"Name": "name", **_KEYS_OF_OTHERS}).place
    key = request["Name"].removeprefix(f"{root.text_at('name')}_")
    service = top.below("services", key) or top
    by_hand = member.startswith(_LABEL) and service.below("deploy", "labels", EXTENSION_LABEL)
    if by_hand and by_hand.node.text == request["Labels"][EXTENSION_LABEL]:
        return by_hand.place
    if step := _STEP.match(member):  # its lists are merged with those of the service
        owner = service.below("pre_start", int(step[1])) or service
        member = member[step.end() :]
        if not member.startswith((_LABEL, "TaskTemplate")):
            member = f"{'TaskTemplate' if member[:1].isupper() else _LABEL}.{member}"
        return _key_of(owner, _INDEX.split(member)[0], _KEYS).place
    if member == "Name":
        return service.place
    return (_of_item(top, service, request, member) or _key_of(service, member, _KEYS)).place


def place_of_key(root: Mapping, path: str) -> Place:
    """Return the place of a key, such as ``services.web.ports[0]``."""
    return _At(root, Place("", root.mark)).nearest(f".{path}").place


def _keys_named(root: Node, section: str, name: str) -> Iterator[str]:
    entries = root.entries_at(section).items()
    return (key for key, entry in entries if entry.value.text_at("name") == name)


def _key_of(owner: _At, member: str, table: dict[str, str]) -> _At:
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
            rest = member.removeprefix(f"{_LABEL}.networks.{name}.")
            if rest != member and (joined := service.below("networks", key)):
                return joined.nearest(f".{rest}")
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
    return found and found.nearest(rest)


_SORTED: Final = ("CapabilityAdd", "CapabilityDrop", "Configs", "Networks", "Ports", "Secrets")


def _item(top: _At, service: _At, name: str, items: list[Any]) -> _At | None:
    """Find the last of the first `items` of the list `name`."""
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
            return find(key, lambda one: one.text.strip().upper() in {item, item[4:]})
        case "security_opt":
            return find(name, lambda one: one.text == item)
        case "Ports":
            numbers = item["TargetPort"], item.get("PublishedPort", 0), item["Protocol"]
            mode = item["PublishMode"]
            return find("ports", lambda one: _has(one, *numbers) and one.text_at("mode") == mode)
        case "ports":
            numbers = item["target"], item["published"], item.get("protocol", "tcp")
            return find("ports", lambda one: _has(one, *numbers))
        case "Networks":
            keys = _keys_named(top.node, "networks", item["Target"])
            joined = [at for key in keys if (at := service.below("networks", key))]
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


def _has(port: Node, target: int, published: int, protocol: str) -> bool:
    first, _, last = (port.text_at("published") or "0").partition("-")
    is_published = int(first or 0) <= published <= int(last or first or 0)
    is_same = (port.text_at("target"), port.text_at("protocol")) == (str(target), protocol)
    return is_published and is_same


def _of_mount(top: _At, service: _At, items: list[Any], rest: str) -> _At | None:
    """Find a member of the last of some mounts; name, labels and options are at the volume."""
    unmatched = dict(enumerate(service.node.items_at("volumes")))  # not all become mounts
    further = -1
    mount = None
    for item in items:
        fitting = (n for n, one in unmatched.items() if one.text_at("target") == item.get("Target"))
        if (number := next(fitting, None)) is None:
            further = further + 1
            mount = None
        else:
            mount = service.below("volumes", number)
            del unmatched[number]
    if mount is None:
        return service.below("tmpfs", further) or service.below("shm_size")
    volume = top.below("volumes", mount.node.text_at("source"))
    for start, key in (
        (".Source", "name"),
        (f".VolumeOptions.Labels.{BACKUPS_LABEL}", "x-stack"),
        (f".VolumeOptions.Labels.{VOLUME_LABEL}", "x-stack"),
        (".VolumeOptions.Labels", "labels"),
        (".VolumeOptions.DriverConfig.Options", "driver_opts"),
    ):
        if volume and rest.startswith(start) and (found := volume.below(key)):
            is_of_key = found.node.text.endswith(f"_{mount.node.text_at('source')}")
            return volume if is_of_key else found.nearest(rest.removeprefix(start))
    return mount.nearest(rest)
