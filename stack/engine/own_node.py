"""Finds out whether this client runs on a node of the cluster, and sees that node's own files.

That is not so in a container that was given the socket, or behind a forwarded socket.
"""

import socket
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from stack.engine.client import EngineClient
from stack.engine_api.path_identity import path_identity
from stack.errors import NotFound


class OwnNode(NamedTuple):
    """The node with this machine's host name, and the paths that mean the same there as here.

    Of the `unknown` paths it did not say: it is down, older, or forbids host-binds, the path is on
    a mount that does not respond, or the deploy token may not use bind mounts on it.
    """

    id: str
    name: str
    same: frozenset[str]
    unknown: frozenset[str]


def own_node(client: EngineClient, paths: Iterable[str]) -> OwnNode | None:
    """Ask about absolute paths; one that is missing is judged by the nearest directory above it.

    Returns None if no node has this machine's host name, or if the managers are too old to ask.
    """
    try:
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii")
        namespace = Path("/proc/self/ns/net").stat().st_ino
    except OSError:  # nodes run Linux
        return None
    nearest = {}
    identities = {}
    for path in paths:
        for place in (Path(path), *Path(path).parents):
            try:
                found = place.stat()
            except OSError:
                continue
            nearest[path] = str(place)
            identities[str(place)] = path_identity(boot_id, namespace, found.st_dev, found.st_ino)
            break
    body = {"Paths": list(identities), "Identities": identities, "Hostname": socket.gethostname()}
    try:
        nodes = client.request("POST", "/stackyard/paths", body=body)["Nodes"]
    except NotFound:
        return None
    if not nodes:
        return None
    node = max(nodes, key=lambda one: (len(one["Same"]), -one["States"].count("unknown")))
    states = dict(zip(identities, node["States"], strict=True))
    same = frozenset(path for path, place in nearest.items() if place in node["Same"])
    unknown = frozenset(path for path, place in nearest.items() if states[place] == "unknown")
    return OwnNode(node["ID"], node["Name"], same, unknown)
