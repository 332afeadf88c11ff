"""Chooses the managers of a new cluster for `stack.hosts.adding`, and describes the result."""

from collections.abc import Iterable, Sequence
from typing import Final

from stack.engine.payloads import Json, Node
from stack.engine_api.well_known import ENCRYPT_LABEL
from stack.engine_api.wording import counted
from stack.hosts.destination import Destination

PENDING_LABEL: Final = "com.stackyard.pending-managers"
"""On a new cluster: the hosts that have yet to join as managers, so that a later run knows them."""


def choose_managers(
    named: Sequence[Destination], count: int | None, cluster: Json | None
) -> Sequence[Destination]:
    """Return the hosts that become managers; `count` is --managers, and a new `cluster` is None."""
    if cluster is not None and count is None:
        return [one for one in named if host_names([one]) <= pending_managers(cluster)]
    if count is None:
        count = 3 if len(named) >= 3 else 1
    return named[: max(count, cluster is None)]


def host_names(destinations: Iterable[Destination]) -> set[str]:
    """Return hosts as `PENDING_LABEL` lists them: the next run may log in as another user."""
    return {str(one._replace(user="")) for one in destinations}


def pending_managers(cluster: Json) -> set[str]:
    """Return the hosts in `PENDING_LABEL`."""
    return {*(cluster.get("Spec", {}).get("Labels") or {}).get(PENDING_LABEL, "").split()}


def is_encrypted(cluster: Json) -> bool:
    """Whether a cluster encrypts all its networks."""
    return str((cluster.get("Spec", {}).get("Labels") or {}).get(ENCRYPT_LABEL, "false")) != "false"


def describe(cluster: Json, nodes: Sequence[Node]) -> str:
    """Say what a cluster consists of, and which failure it survives."""
    managers = [node["ManagerStatus"] for node in nodes if node.get("ManagerStatus")]
    reachable = sum(one.get("Reachability") == "reachable" for one in managers)
    if (spare := reachable - len(managers) // 2 - 1) > 0:
        outlook = f"It survives the loss of any {counted(spare, 'host')}; volumes need backups."
    elif reachable < len(managers):
        outlook = "It does not survive the loss of another manager: see 'stack cluster doctor'."
    else:
        remedy = "stack node promote NODE" if len(nodes) >= 3 else "stack node add --managers N"
        outlook = f"It does not survive the loss of a manager, which takes three: '{remedy}'."
    return (
        f"The cluster has {counted(len(nodes), 'node')}, with {counted(len(managers), 'manager')}."
        f" Its networks are {'encrypted' if is_encrypted(cluster) else 'not encrypted by default'}."
        f"\n{outlook}"
    )
