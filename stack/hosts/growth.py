"""Decides which workers ``stack node add`` offers as managers once a cluster has three nodes.

The offer is for all missing managers or for none, because two managers are worse than one.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from stack.engine.payloads import Json, Node, node_name
from stack.hosts.destination import SSH_LABEL
from stack.hosts.upgrade_order import is_older, member_of

SAFE_MANAGERS: Final = 3
"""The fewest managers that keep a majority when one of them is lost."""


class Growth(NamedTuple):
    """The workers that would make the managers three, or else what stands in the way.

    Both are empty if the cluster has too few nodes for that, or enough managers.
    """

    workers: Sequence[Node] = ()
    obstacle: str = ""

    @property
    def names(self) -> str:
        """The workers, for a sentence."""
        return " and ".join(map(node_name, self.workers))


def plan_growth(nodes: Sequence[Node]) -> Growth:
    """Choose the workers to promote: first those with a recorded login, then by name."""
    managers = [node for node in nodes if node["Spec"].get("Role") == "manager"]
    missing = SAFE_MANAGERS - len(managers)
    if missing <= 0 or len(nodes) < SAFE_MANAGERS:
        return Growth()
    workers = sorted((node for node in nodes if node not in managers), key=_preference)
    obstacles = {node["ID"]: _obstacle(node, managers) for node in workers}
    able = [node for node in workers if not obstacles[node["ID"]]]
    if len(able) < missing:
        return Growth(obstacle=next(filter(None, obstacles.values())))
    return Growth(workers=able[:missing])


def offer(growth: Growth, cluster: Json) -> str:
    """Return the question whether to promote, after what speaks for and against it."""
    lines = [
        "With three managers, the cluster survives the loss of any one host.",
        "Managers hold all secrets and pushed images, and root on one is root on every node.",
    ]
    if (cluster["Spec"].get("EncryptionConfig") or {}).get("AutoLockManagers"):
        lines.append("Autolock is on: each manager needs 'stack cluster unlock' after a restart.")
    return "\n".join([*lines, f"Promote {growth.names}?"])


def _preference(node: Node) -> tuple[bool, str]:
    has_login = SSH_LABEL in (node["Spec"].get("Labels") or {})
    return not has_login, node_name(node)


def _obstacle(worker: Node, managers: Sequence[Node]) -> str:
    """Say why a worker should not become a manager now; "" if it can."""
    member = member_of(worker)
    if worker["Status"]["State"] != "ready":
        return f"{member.name} is not ready: bring it back, or add another host"
    # An older release may be unable to read the cluster's state.
    if all(is_older(member.version, member_of(manager).version) for manager in managers):
        return f"{member.name} runs an older release than the managers: run 'stack cluster upgrade'"
    return ""
