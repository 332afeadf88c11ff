"""Decides which nodes `stack.hosts.upgrade` restarts next, from the list of nodes."""

import re
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from stack.engine.payloads import Node, node_name


class Member(NamedTuple):
    """A node as the leader sees it. `trouble` says what is wrong with it, "" if nothing is."""

    id: str
    name: str
    role: str  # "leader", "manager" or "worker"
    version: str
    trouble: str

    @property
    def is_manager(self) -> bool:
        """Whether it is in the Raft group."""
        return self.role != "worker"


def member_of(node: Node) -> Member:
    """Read a node of the API."""
    description = node.get("Description") or {}
    status = node.get("Status") or {}
    manager = node.get("ManagerStatus") or {}
    plugins = (description.get("Engine") or {}).get("Plugins") or ()
    why = f": {status['Message']}" if status.get("Message") else ""
    trouble = ""
    if status.get("State") != "ready":
        trouble = f"is {status.get('State')}{why}"
    elif manager and manager.get("Reachability") != "reachable":
        trouble = f"does not keep up with the leader{why}"
    elif {"Type": "Network", "Name": "stackyard"} not in plugins:
        trouble = "has no stack-netd that answers"
    return Member(
        node["ID"],
        node_name(node),
        "leader" if manager.get("Leader") else "manager" if manager else "worker",
        str(description.get("StackdVersion", "")),
        trouble,
    )


def steps(due: Iterable[Member], batch: int, broken: Collection[str] = ()) -> list[list[Member]]:
    """Return the groups of nodes that restart together, in their order.

    Managers come one at a time, the leader last, so that it changes once. Those with an ID in
    `broken` come first, as the others must not restart without them.
    """
    nodes = sorted(due, key=lambda one: (one.id not in broken, one.role == "leader", one.name))
    workers = [one for one in nodes if not one.is_manager]
    batches = [workers[first : first + batch] for first in range(0, len(workers), batch)]
    return [[one] for one in nodes if one.is_manager] + batches


def obstacle(members: Sequence[Member], manager: Member, skipped: Collection[str]) -> str:
    """Return why a manager must not restart now, "" if it may.

    All other managers must be well, or else skipped while a majority remains. One or two managers
    have no majority during a restart in any case.
    """
    others = [one for one in members if one.is_manager and one.id != manager.id]
    unwell = [one for one in others if one.trouble]
    has_majority = 2 * (len(others) - len(unwell)) > len(others) + 1
    for one in unwell:
        if one.id not in skipped or not has_majority:
            return f"manager {one.name} {one.trouble}"
    return ""


def is_older(version: str, other: str) -> bool:
    """Return whether a version precedes another, as 0.2.0.dev7+g6ad1bf7 does 0.2.0."""
    return _rank(version) < _rank(other)


def _rank(version: str) -> list[int]:
    public, _, commit = version.partition("+")
    public = {"gf05db08": "0.2.0", "g1492e12": "0.3.0"}.get(commit[:8], public)  # once 0.1.1.devN
    stages = {"dev": -4, "a": -3, "b": -2, "rc": -1}
    parts = [stages.get(one) or int(one) for one in re.findall(r"\d{1,12}|dev|a|b|rc", public)]
    if parts[:4] == [0, 1, 1, stages["dev"]]:  # N counts commits: 1146 in 0.2.0, 1685 in 0.3.0
        parts[1:3] = 2 + (parts[-1] > 1146) + (parts[-1] > 1685), 0
    return [*parts, 0]
