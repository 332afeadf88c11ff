"""Finds networks that are not encrypted though they should be, and nodes that cannot encrypt; pure.

`diagnosis` adds them to the doctor's findings.
"""

from collections.abc import Iterator
from ipaddress import ip_address

from cluster.model.diagnosis import Finding, Severity, finding
from cluster.store.encryption import why_excluded, why_plain
from cluster.store.state import ClusterState
from stack.engine_api.wording import name_some

CHECK = "encryption"
_ENCRYPT = "create them again with the option 'encrypted': see docs/operations/networking.md"


def encryption_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the findings; a node that cannot encrypt is an error if published ports need that."""
    for network in state.networks:
        if found := why_plain(network, state):
            yield finding("warning", CHECK, None, *found)
    plain = [n.spec.name for n in state.networks if not (n.is_encrypted or why_plain(n, state))]
    if plain and len(state.nodes) > 1 and any(_is_public(n.status.addr) for n in state.nodes):
        text = f"networks are not encrypted between public addresses: {name_some(sorted(plain), 5)}"
        yield finding("warning", CHECK, None, text, _ENCRYPT)
    encrypted = [network for network in state.networks if network.is_encrypted]
    has_ingress = any(network.spec.ingress for network in encrypted)
    lacks = "gets no tasks of encrypted networks" + (", and publishes no ports" * has_ingress)
    for node in state.nodes if encrypted else ():
        if node.status.state == "ready" and (found := why_excluded(node)):
            severity: Severity = "error" if has_ingress else "warning"
            yield finding(severity, CHECK, node, f"{found[0]}: it {lacks}", found[1])


def _is_public(address: str) -> bool:
    return bool(address) and ip_address(address).is_global
