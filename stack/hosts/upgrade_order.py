"""Decides which nodes `stack.hosts.upgrade` and `stack.hosts.reboot` restart next, and when."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from stack.engine.payloads import Json, Node, node_name
from stack.engine_api.code_feature import reported_code


class Member(NamedTuple):
    """A node as the leader sees it. `trouble` says what is wrong with it, "" if nothing is."""

    id: str
    name: str
    role: str  # "leader", "manager" or "worker"
    version: str
    trouble: str
    code: str = ""  # the checksum of its own files, if it reports one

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
        id=node["ID"],
        name=node_name(node),
        role=_role(manager),
        version=str(description.get("StackdVersion", "")),
        trouble=trouble,
        code=reported_code(description.get("Features") or ()),
    )


def has_other_code(member: Member, version: str, codes: Collection[str]) -> bool:
    """Return whether a node reports this version, but runs none of these builds of it.

    Two commits have one version from a release until the next change of `VERSION`, and uncommitted
    changes do not show in it. If either side has no checksum, the version alone counts.
    """
    is_known = bool(member.code and codes)
    return member.version == version and is_known and member.code not in codes


def steps(due: Iterable[Member], batch: int, broken: Collection[str] = ()) -> list[list[Member]]:
    """Return the groups of nodes that restart together, in their order.

    Managers come one at a time, and the leader last, so that the leadership changes only once.
    `broken` has the IDs of managers that do not answer. They come first, as the others must not
    restart without them.
    """
    nodes = sorted(due, key=lambda one: (one.id not in broken, one.role == "leader", one.name))
    workers = [one for one in nodes if not one.is_manager]
    batches = [workers[first : first + batch] for first in range(0, len(workers), batch)]
    return [[one] for one in nodes if one.is_manager] + batches


def reason_to_wait(
    group: Sequence[Member],
    members: Sequence[Member],
    silent: Mapping[str, str],
    broken: Collection[str] = (),
    skipped: Collection[str] = (),
    *,
    drains: bool = False,
) -> str:
    """Return why a group from `steps` must not restart yet, "" if it may.

    `silent` has the managers that do not answer on their own hosts, by ID, each with the reason.
    A restart that `drains` the group waits for all other nodes, because they take over its tasks.
    Otherwise workers may always restart, and so may a `broken` manager, as the majority does not
    count on it.
    """
    restarting = {one.id for one in group}
    unwell = [one for one in members if one.trouble and one.id not in restarting]
    if drains and unwell:
        return "; ".join(silent.get(one.id, f"{one.name} {one.trouble}") for one in unwell)
    if not group or not group[0].is_manager or group[0].id in broken:
        return ""
    for member in members:
        if member.is_manager and member.id in silent:
            return silent[member.id]
    return obstacle(members, group[0], skipped)


def obstacle(members: Sequence[Member], manager: Member, skipped: Collection[str]) -> str:
    """Return why a manager must not restart now, "" if it may.

    All other managers must be well, or else skipped while a majority remains. One or two managers
    have no majority during a restart in any case.
    """
    others = [one for one in members if one.is_manager and one.id != manager.id]
    unwell = [one for one in others if one.trouble]
    all_managers = len(others) + 1
    has_majority = len(others) - len(unwell) > all_managers / 2
    for one in unwell:
        if one.id not in skipped or not has_majority:
            return f"manager {one.name} {one.trouble}"
    return ""


def _role(manager_status: Json) -> str:
    if not manager_status:
        return "worker"
    return "leader" if manager_status.get("Leader") else "manager"
