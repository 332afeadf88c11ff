"""Checks and prepares ``stack migrate --leave``; `stack.hosts.removal` then empties the server."""

from collections.abc import Sequence

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Node, node_name
from stack.errors import StackError
from stack.hosts.destination import Destination, remembered_destination


def check_can_leave(client: EngineClient, node: Node) -> None:
    """Refuse if services could not run without a node.

    Raises:
        StackError: no other node takes tasks, or the node has data that cannot be moved.
    """
    name = node_name(node)
    if not _other_nodes(client.nodes(), node):
        raise StackError(
            f"no other node can take the work of {name}: run 'stack node add USER@HOST'"
        )
    paths = (one for one in client.volumes().get("Paths", ()) if one["NodeID"] == node["ID"])
    lines = [
        f"{one['Name']} on {name} has data of {', '.join(one['Services'])}, and is not moved: copy"
        f" it to another node, and run 'stack volume use {one['Name']} NODE'"
        for one in paths
        if one["Services"]
    ]
    if lines:
        raise StackError("\n".join(lines))


def successor_of(client: EngineClient, node: Node) -> Destination | None:
    """Return the host that is to manage the cluster after a node; None if that is no manager.

    Raises:
        StackError: no other node has a recorded login.
    """
    if not node.get("ManagerStatus"):
        return None
    others = _other_nodes(client.nodes(), node)
    others.sort(key=lambda one: one["Spec"]["Role"] != "manager")
    for other in others:
        if destination := remembered_destination(other):
            return destination
    raise StackError("no login to another node is known: 'stack node add USER@HOST' records one")


def wait_for_images(client: EngineClient, successor: Destination, timeout_s: float) -> None:
    """Wait until a manager has all pushed images, as the old server may be their only place."""
    digests = {one["Digest"] for one in client.pushed_images(with_paths=True)}
    with EngineClient(successor.endpoint) as other:

        def has_all() -> bool:
            routes = (f"/stackyard/images/blobs/{digest}" for digest in digests)
            return all(other.request("GET", one, {"whole": "1"})["Complete"] for one in routes)

        late = StackError(f"{successor} is still copying the images: run the command again")
        Poller().wait_until(has_all, lambda: late, timeout_s)


def _other_nodes(nodes: Sequence[Node], node: Node) -> list[Node]:
    ready = (one for one in nodes if one["Status"]["State"] == "ready" and one["ID"] != node["ID"])
    return [one for one in ready if one["Spec"].get("Availability", "active") == "active"]
