"""Reads and changes the nodes that hosts are, through the API."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import TYPE_CHECKING

from stack.deploy.poller import Poller
from stack.errors import OutOfSequence, StackError

if TYPE_CHECKING:
    from stack.engine.client import EngineClient
    from stack.engine.payloads import Node


def name_of(node: Node) -> str:
    """Return the name that a node reports, else its ID."""
    return str((node.get("Description") or {}).get("Hostname") or node["ID"])


def change_spec(
    client: EngineClient, node_id: str, labels: Mapping[str, str], **members: str
) -> None:
    """Add labels to a node and set members of its spec, also while it reports its status."""

    def is_set() -> bool:
        node = client.node(node_id)
        old = {**node["Spec"], "Labels": node["Spec"].get("Labels") or {}}
        new = {**old, **members, "Labels": {**old["Labels"], **labels}}
        with contextlib.suppress(OutOfSequence):
            if new != old:
                client.update_node(node_id, node["Version"]["Index"], new)
            return True
        return False

    Poller().wait_until(is_set, lambda: StackError(f"node {node_id} keeps changing"), 60)
