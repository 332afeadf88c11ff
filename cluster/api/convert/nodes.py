"""Converts nodes to the API's JSON."""

from typing import Any

import msgspec

from cluster.api.convert.objects import common_members
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import kept


def node_json(node: Node, *, is_leader: bool, lag: ManagerLag | None = None) -> dict[str, Any]:
    """Return a node as the API shows it; `lag` is that of a manager that does not keep up."""
    shown = common_members(node.id, node.meta)
    shown["Spec"] = msgspec.to_builtins(node.spec)
    shown["Description"] = {} if node.description is None else msgspec.to_builtins(node.description)
    message = node.status.message or (str(lag) if lag else "")
    shown["Status"] = kept(State=node.status.state, Message=message, Addr=node.address)
    if node.manager_status is not None:
        reached = "unreachable" if lag else reachability(node, is_leader=is_leader)
        manager = kept(Leader=is_leader, Reachability=reached)
        shown["ManagerStatus"] = manager | {"Addr": node.manager_status.addr}
    return shown


def node_summary_json(node: Node) -> dict[str, Any]:
    """Return only a node's name, role and state."""
    # `stack logs` tells stackd from Docker Swarm by any feature; the client of 0.7.0 by this one.
    features = ["kept-logs"] if node.description else []
    return common_members(node.id, node.meta) | {
        "Spec": {"Role": node.spec.role, "Availability": node.spec.availability},
        "Description": {"Hostname": node.hostname, **kept(Features=features)},
        "Status": {"State": node.status.state},
    }


def reachability(node: Node, *, is_leader: bool) -> str:
    """Return whether a manager can be reached, in the API's words."""
    if is_leader or node.is_reporting:
        return "reachable"
    return "unknown" if node.status.state == "unknown" else "unreachable"
