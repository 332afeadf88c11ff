"""Says which networks are encrypted, for ``stack cluster doctor`` and ``cluster encryption``."""

from collections.abc import Iterator

from stack.engine.client import EngineClient
from stack.engine.payloads import node_name
from stack.engine_api.well_known import (
    DEFAULT_ENCRYPTION_PORT,
    ENCRYPT_LABEL,
    ENCRYPTION_PORT_LABEL,
)
from stack.engine_api.wording import name_some

_MAX_NAMED = 10


def encryption_summary(client: EngineClient) -> Iterator[str]:
    """Yield lines that say what is encrypted with what; none if nothing is."""
    networks = client.networks({"scope": ["swarm"]})
    encrypted = [one["Name"] for one in networks if one.get("Encryption")]
    if not encrypted:
        return
    labels = (client.info()["Swarm"].get("Cluster") or {}).get("Spec", {}).get("Labels") or {}
    port = labels.get(ENCRYPTION_PORT_LABEL, DEFAULT_ENCRYPTION_PORT)
    new = ", and every new network" if labels.get(ENCRYPT_LABEL, "false") != "false" else ""
    has_token = bool(client.endpoint.token)  # it may not see the port, nor the nodes' keys
    where = "" if has_token else f" on UDP port {port}"
    yield f"Encrypted with WireGuard{where}: {_named(encrypted)}{new}"
    if plain := [one["Name"] for one in networks if not one.get("Encryption")]:
        yield f"Not encrypted: {_named(plain)}"
    nodes: dict[str, list[str]] = {}
    for node in () if has_token else client.nodes():
        wireguard = (node.get("Description") or {}).get("WireGuard") or {}
        nodes.setdefault(wireguard.get("Implementation", ""), []).append(node_name(node))
    for kind, names in sorted(nodes.items(), reverse=True):
        what = {"": "no WireGuard", "kernel": "the kernel's WireGuard"}.get(kind, kind)
        yield f"Nodes with {what}: {_named(names)}"


def _named(names: list[str]) -> str:
    return name_some(sorted(names), _MAX_NAMED)
