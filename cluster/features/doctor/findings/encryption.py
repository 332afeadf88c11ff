"""Finds networks that are not encrypted though they should be, and nodes that cannot encrypt; pure.

`diagnosis` adds them to the doctor's findings.
"""

from collections.abc import Iterator

from cluster.model.diagnosis import Finding, Severity, finding
from cluster.store.encryption import why_excluded, why_plain
from cluster.store.state import ClusterState

CHECK = "encryption"


def encryption_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the findings; a node that cannot encrypt is an error if published ports need that."""
    for network in state.networks:
        if found := why_plain(network, state):
            yield finding("warning", CHECK, None, *found)
    encrypted = [network for network in state.networks if network.is_encrypted]
    has_ingress = any(network.spec.ingress for network in encrypted)
    lacks = "gets no tasks of encrypted networks" + (", and publishes no ports" * has_ingress)
    for node in state.nodes if encrypted else ():
        if node.status.state == "ready" and (found := why_excluded(node)):
            severity: Severity = "error" if has_ingress else "warning"
            yield finding(severity, CHECK, node, f"{found[0]}: it {lacks}", found[1])
