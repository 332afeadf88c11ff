"""Applies ``--publish`` to the spec of a one-off task, and says where its ports are open."""

from collections.abc import Iterator, Sequence

import msgspec

from stack.compose.budget import check_published
from stack.compose.short_syntax import port_entries
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, node_name
from stack.engine_api.extensions import label_json, port_settings_of
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.errors import UsageError


def parse_ports(texts: Sequence[str]) -> list[Json]:
    """Read the values of --publish, which have the short syntax of ``ports``.

    Raises:
        UsageError: they are too many, or one is invalid or leaves the choice to the engine.
    """
    check_published(texts)
    entries: list[Json] = []
    for text in texts:
        try:
            entries += port_entries(text)
        except ValueError as error:
            raise UsageError(f"--publish: {error}") from None
        if "-" in entries[-1].get("published", ""):
            raise UsageError(f"--publish: {text!r} has a range for one port: name one port of it")
    return entries


def replace_ports(spec: Json, entries: Sequence[Json]) -> None:
    """Give a spec the ports of `parse_ports` in place of its service's."""
    addresses: dict[tuple[int, int, str], list[str]] = {}
    for entry in entries:
        numbers = (entry["target"], int(entry.get("published", 0)), entry["protocol"])
        addresses.setdefault(numbers, []).append(entry.get("host_ip", ""))
    ports = []
    settings = []
    for (target, published, protocol), named in addresses.items():
        port = {"TargetPort": target, "PublishedPort": published, "Protocol": protocol}
        ports.append({**port, "PublishMode": "host"})
        if all(named):
            of_port = {"target": target, "published": published, "protocol": protocol}
            settings.append({**of_port, "host_ips": sorted(set(named))})
    spec["EndpointSpec"] = {"Ports": ports}
    extensions = msgspec.json.decode(spec["Labels"].get(EXTENSION_LABEL) or "{}")
    spec["Labels"][EXTENSION_LABEL] = label_json({**extensions, "ports": settings})


def open_ports(client: EngineClient, task: Json) -> Iterator[str]:
    """Yield a line for each port of a one-off task that has started."""
    bound = (task["Status"].get("PortStatus") or {}).get("Ports") or ()
    listed = port_settings_of(task.get("Labels") or {})
    settings = {(one.target, one.published, one.protocol): one for one in listed}
    for port in bound:
        node = node_name(client.node(task["NodeID"]))
        target = port["TargetPort"]
        limits = settings.get((target, port["PublishedPort"], port["Protocol"]))
        limits = limits or settings.get((target, 0, port["Protocol"]))  # the engine has chosen it
        limit = ""
        if limits is not None and limits.addresses:
            limit += f", at {' and '.join(limits.addresses)} only"
        if limits is not None and limits.allow:
            limit += f", for {' and '.join(limits.allow)} only"
        yield (
            f"{task['Name']}: port {target}/{port['Protocol']} is published as"
            f" {port['PublishedPort']} on node {node}{limit}"
        )
