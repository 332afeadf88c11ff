"""Finds out whether this client runs on a node of the cluster, and sees the same files as it.

The host name alone does not prove that: the client may run in a container that was given the
socket, or behind a forwarded socket. So both sides compare the identities of the paths.
"""

import socket
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from stack.engine.client import EngineClient
from stack.engine_api.path_identity import path_identity
from stack.errors import NotFound


class OwnNode(NamedTuple):
    """The node with this machine's host name, and the paths that are the `same` there as here.

    It has not answered for the `unknown` paths. The node may be down or forbid host-binds, the path
    may be on a mount that does not respond, or the deploy token may not use bind mounts on it.
    """

    id: str
    name: str
    same: frozenset[str]
    unknown: frozenset[str]


def own_node(client: EngineClient, paths: Iterable[str]) -> OwnNode | None:
    """Ask about absolute paths; one that is missing is judged by the nearest directory above it.

    Returns None if no node has this machine's host name, or if the server is not stackd.
    """
    try:
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii")
        namespace = Path("/proc/self/ns/net").stat().st_ino
    except OSError:  # nodes run Linux
        return None
    nearest = {}  # for each path, itself or the nearest directory above it that exists
    identities = {}  # of these places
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
        nodes = client.request("POST", "/stackyard/paths", body=body, changes_nothing=True)["Nodes"]
    except NotFound:
        return None
    if not nodes:
        return None
    # Several nodes may have this host name: take the one that agrees on the most paths.
    node = max(nodes, key=lambda one: (len(one["Same"]), -one["States"].count("unknown")))
    states = dict(zip(identities, node["States"], strict=True))
    same = frozenset(path for path, place in nearest.items() if place in node["Same"])
    unknown = frozenset(path for path, place in nearest.items() if states[place] == "unknown")
    return OwnNode(node["ID"], node["Name"], same, unknown)
