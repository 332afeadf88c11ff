"""Decides which workers ``stack node add`` offers as managers when a cluster grows.

From three nodes on, the offer is for all missing managers or for none. A cluster of two nodes gets
another offer, the *pair*: two managers survive no loss by themselves, but each has what it needs to
take over.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from stack.engine.payloads import Json, Node, node_name
from stack.engine_api.releases import is_older
from stack.hosts.destination import SSH_LABEL
from stack.hosts.upgrade_order import member_of

SAFE_MANAGERS: Final = 3
"""The fewest managers that keep a majority when one of them is lost."""

PAIR: Final = 2
"""The number of nodes, and then of managers, in a cluster that is offered a second manager."""


class Growth(NamedTuple):
    """The workers that would make the managers enough, or else what stands in the way.

    Both are empty if the cluster has too few nodes for that, or enough managers.
    """

    workers: Sequence[Node] = ()
    obstacle: str = ""

    @property
    def names(self) -> str:
        """The workers, for a sentence."""
        return " and ".join(map(node_name, self.workers))


def plan_growth(nodes: Sequence[Node]) -> Growth:
    """Choose the workers that make the managers three."""
    return _plan(nodes, SAFE_MANAGERS)


def plan_pair(nodes: Sequence[Node]) -> Growth:
    """Choose the worker of a cluster that has two nodes, if each can run the other's tasks."""
    are_active = all(node["Spec"].get("Availability", "active") == "active" for node in nodes)
    return _plan(nodes, PAIR) if len(nodes) == PAIR and are_active else Growth()


def offer(growth: Growth, cluster: Json) -> str:
    """Return the question whether to have three managers, after what speaks for and against it."""
    gain = "With three managers, the cluster survives the loss of any one host."
    return "\n".join([gain, *_duties(cluster), f"Promote {growth.names}?"])


def pair_offer(growth: Growth, cluster: Json) -> str:
    """Return the question whether to have two managers, after what speaks for and against it."""
    lines = (
        "Only the first server has the cluster's state, with its secrets, images and domains.",
        "With two managers and a reverse proxy on each, either can take over by two commands.",
        "The price: while either server is down, nothing is deployed or replaced until it is back",
        "or you take over. Nothing takes over by itself, not even with failover_after.",
        "A small third manager is the better choice, as the cluster then goes on by itself:",
        "    stack node add --promote --availability drain USER@HOST",
        *_duties(cluster),
        f"Promote {growth.names}?",
    )
    return "\n".join(lines)


def _duties(cluster: Json) -> Iterator[str]:
    yield "Managers hold all secrets and pushed images, and root on one is root on every node."
    if (cluster["Spec"].get("EncryptionConfig") or {}).get("AutoLockManagers"):
        yield "Autolock is on: each manager needs 'stack cluster unlock' after a restart."


def _plan(nodes: Sequence[Node], wanted: int) -> Growth:
    """Choose the workers to promote: first those with a recorded login, then by name."""
    managers = [node for node in nodes if node["Spec"].get("Role") == "manager"]
    missing = wanted - len(managers)
    if missing <= 0 or len(nodes) < wanted:
        return Growth()
    workers = sorted((node for node in nodes if node not in managers), key=_preference)
    obstacles = {node["ID"]: _obstacle(node, managers) for node in workers}
    able = [node for node in workers if not obstacles[node["ID"]]]
    if len(able) < missing:
        return Growth(obstacle=next(filter(None, obstacles.values())))
    return Growth(workers=able[:missing])


def _preference(node: Node) -> tuple[bool, str]:
    has_login = SSH_LABEL in (node["Spec"].get("Labels") or {})
    return not has_login, node_name(node)


def _obstacle(worker: Node, managers: Sequence[Node]) -> str:
    """Say why a worker should not become a manager now; "" if it can."""
    member = member_of(worker)
    if worker["Status"]["State"] != "ready":
        return f"{member.name} is not ready: bring it back, or add another host"
    # A manager with an older release would take the whole cluster back to it.
    if all(is_older(member.version, member_of(manager).version) for manager in managers):
        return f"{member.name} runs an older release than the managers: run 'stack cluster upgrade'"
    return ""
