"""Lets an old container start although it names its first network by an ID that is gone.

Some releases of Compose give a container the ID of an external network as its network mode, which
cannot be changed. A network that is created again has another ID, and Engine 28 starts no container
whose mode it cannot find. It looks among the names too. So a stand-in gets the former ID as its
name. It is only a configuration: it has no addresses, and ``docker network prune`` leaves it.
"""

import contextlib
import re
from typing import Final

from stack.engine.connection import Connection
from stack.errors import NotFound
from stack.features.migrate.containers import PROJECT_LABEL

_LABEL: Final = "com.stackyard.former-network"
_NETWORK_ID: Final = re.compile("[0-9a-f]{64}")


def add_stand_ins(engine: Connection, project: str) -> None:
    """Create the stand-ins that the containers of a project need."""
    networks = engine.request("GET", "/networks")
    known = {network[key] for network in networks for key in ("Id", "Name")}
    for mode in _network_modes(engine, f"{PROJECT_LABEL}={project}") - known:
        if _NETWORK_ID.fullmatch(mode):
            request = {"Name": mode, "ConfigOnly": True, "Labels": {_LABEL: "true"}}
            engine.request("POST", "/networks/create", body=request)


def remove_unused_stand_ins(engine: Connection) -> None:
    """Remove the stand-ins whose containers are gone."""
    used = _network_modes(engine, PROJECT_LABEL)
    for network in engine.request("GET", "/networks", {"filters": {"label": {_LABEL: True}}}):
        if network["Name"] not in used:
            with contextlib.suppress(NotFound):
                engine.request("DELETE", f"/networks/{network['Id']}")


def _network_modes(engine: Connection, label: str) -> set[str]:
    query = {"all": "1", "filters": {"label": {label: True}}}
    listed = engine.request("GET", "/containers/json", query)
    return {container["HostConfig"]["NetworkMode"] for container in listed}
