"""Takes a dead node out of the cluster, and gives its role and labels to its successor.

`stack.hosts.succession` decides what is inherited, and `stack.cli.nodes.node_replacement` has the
order of the steps. Each step can be repeated.
"""

import contextlib
import tempfile
from pathlib import Path
from shlex import quote
from typing import Final

import msgspec

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Node, node_name
from stack.errors import NotFound, StackError
from stack.hosts.destination import Destination, remembered_destination
from stack.hosts.host import Host, HostError
from stack.hosts.nodes import change_cluster_label, change_spec, retry_conflicts
from stack.hosts.succession import LABEL_PREFIX, Succession, unfinished_successions

_REGISTRATION_S: Final = 120
"""After an election, each node has registered or counts as down well within this time."""


def find_replaced(client: EngineClient, name: str) -> tuple[Node | None, Succession | None]:
    """Return the node to replace, and what an earlier run has stored; at least one of them.

    That run comes first, as the successor may have the same name.
    """
    nodes = settled_nodes(client)
    for stored in unfinished_successions(client.cluster()):
        if name == stored.name or stored.node_id.startswith(name):
            return next((one for one in nodes if one["ID"] == stored.node_id), None), stored
    down = [one for one in nodes if node_name(one) == name and one["Status"]["State"] == "down"]
    return down[0] if len(down) == 1 else client.node(name), None


def check_down(node: Node) -> None:
    """Refuse to replace a node that the managers still hear from."""
    if node["Status"]["State"] != "down":
        name = quote(node_name(node))
        raise StackError(
            f"node {name} is up, and --replace is for a dead server: add the new host without it,"
            f" then run 'stack node uninstall {name} --volumes move'"
        )


def check_switched_off(node: Node, new: Destination) -> None:
    """Refuse to replace a node whose server still lets us log in.

    Such a node is down because it is locked, cut off or without its daemon. Its containers may be
    running, and its data is newer than any backup. No password is sent, as someone else may have
    the address by now.
    """
    old = remembered_destination(node)
    if old is None or old.is_same_host(new):
        return
    with (
        tempfile.TemporaryDirectory(dir="/tmp") as directory,  # paths of sockets must be short
        contextlib.closing(Host(old, Path(directory), lambda *_: None)) as host,
    ):
        try:
            host.connect()
        except HostError:
            return
    raise StackError(
        f"node {node_name(node)} is down, but its server {old} still runs, and may have newer data"
        " than the backups: repair it with the help of 'stack cluster doctor', or switch it off."
        f" If you have reinstalled it, name {old} as the new host"
    )


def retire(client: EngineClient, succession: Succession, timeout_s: float) -> None:
    """Store a succession, and then demote and remove its node.

    Raises:
        StackError: the node has come back, or the cluster refuses to let it go.
    """
    node_id = succession.node_id

    def is_worker() -> bool:
        change_spec(client, node_id, {}, Role="worker")
        return not client.node(node_id).get("ManagerStatus")

    with contextlib.suppress(NotFound):  # an earlier run has removed it
        check_down(client.node(node_id))
    stored = msgspec.json.encode(succession).decode()
    change_cluster_label(client, LABEL_PREFIX + node_id, lambda _: stored)
    with contextlib.suppress(NotFound):
        late = StackError(f"{succession.name} is still a manager: see 'stack cluster doctor'")
        Poller().wait_until(is_worker, lambda: late, timeout_s)
        client.remove_node(node_id, force=False)


def hand_over(client: EngineClient, succession: Succession, successor_id: str) -> None:
    """Give the successor its labels and availability at once, so that no task comes too early."""

    def update() -> None:  # `change_spec` would drop the labels that have no value
        node = client.node(successor_id)
        labels = {**succession.labels, **(node["Spec"].get("Labels") or {})}
        spec = {**node["Spec"], "Labels": labels, "Availability": succession.availability}
        client.update_node(successor_id, node["Version"]["Index"], spec)

    retry_conflicts(update, f"node {successor_id}")


def forget(client: EngineClient, succession: Succession) -> None:
    """Delete the stored succession."""
    change_cluster_label(client, LABEL_PREFIX + succession.node_id, lambda _: "")


def settled_nodes(client: EngineClient) -> list[Node]:
    """Return the nodes once the leader knows which are up; it may have just been elected."""

    def unknown() -> list[str]:
        return [node_name(one) for one in client.nodes() if one["Status"]["State"] == "unknown"]

    Poller().wait_until(
        lambda: not unknown(),
        lambda: StackError(f"not registered: {', '.join(unknown())}: see 'stack cluster doctor'"),
        _REGISTRATION_S,
    )
    return client.nodes()
