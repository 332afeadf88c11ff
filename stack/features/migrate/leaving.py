"""Checks and prepares ``stack migrate --leave``; `stack.hosts.removal` then empties the server."""

from collections.abc import Collection, Iterator, Sequence

from stack.check.kept_storage import suits
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node, mounts_of, node_name
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import StackError
from stack.features.migrate.containers import PROJECT_LABEL
from stack.features.migrate.plan import is_device_of_host
from stack.features.volumes.transfers import move_volume
from stack.hosts.destination import Destination, remembered_destination


def check_can_leave(client: EngineClient, node: Node) -> None:
    """Refuse if services could not run without a node.

    Raises:
        StackError: some service fits no other node, or has data that cannot be moved.
    """
    name = node_name(node)
    if not _other_nodes(client.nodes(), node):
        raise StackError(
            f"no other node can take the work of {name}: run 'stack node add USER@HOST'"
        )
    listed = client.volumes()
    paths = (one for one in listed.get("Paths", ()) if one["NodeID"] == node["ID"])
    lines = [
        f"{one['Name']} on {name} has data of {', '.join(one['Services'])}, and is not moved: copy"
        f" it to another node, and run 'stack volume use {one['Name']} NODE'"
        for one in paths
        if one["Services"]
    ]
    for one in (
        one for one in listed["Volumes"] if one["NodeID"] == node["ID"] and one["Services"]
    ):
        device = (one.get("Options") or {}).get("device", "")
        if is_device_of_host(device):
            lines.append(
                f"volume {one['Name']} is {device} on {name}, and is not moved: put that data into"
                " a volume without a device"
            )
    lines += _stranded_services(client, node)
    if lines:
        raise StackError("\n".join([*lines, "nothing was changed"]))


def move_idle_volumes(client: EngineClient, node: Node, projects: Collection[str]) -> None:
    """Move the projects' volumes that no service uses, such as those of a stopped service.

    Otherwise that service would start with an empty volume when it is deployed.
    """
    for one in client.volumes()["Volumes"]:
        is_of_project = (one.get("Labels") or {}).get(PROJECT_LABEL) in projects
        is_local = one.get("Driver") == "local" and not (one.get("Options") or {}).get("device")
        is_idle = one["NodeID"] == node["ID"] and one["Use"] == "own" and not one["Services"]
        if is_of_project and is_local and is_idle:
            move_volume(client, one["Name"], source=node["ID"], no_mirror=False)


def stacks_on(client: EngineClient, node: Node) -> set[str]:
    """Return the stacks that have or had a task on a node."""
    ids = {task.get("ServiceID") for task in client.tasks({"node": node["ID"]})}
    labels = (one["Spec"].get("Labels") or {} for one in client.services() if one["ID"] in ids)
    return {one[NAMESPACE_LABEL] for one in labels if NAMESPACE_LABEL in one}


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
            return all(other.pushed_image(digest)["Complete"] for digest in digests)

        late = StackError(f"{successor} is still copying the images: run the command again")
        Poller().wait_until(has_all, lambda: late, timeout_s)


def _stranded_services(client: EngineClient, node: Node) -> Iterator[str]:
    """Yield a line for each service that runs on a node, and that no other node could run."""
    others = _other_nodes(client.nodes(), node)
    tasks = client.tasks({"node": node["ID"], "desired-state": "running"})
    running = {task.get("ServiceID") for task in tasks}
    for service in client.services():
        spec = service["Spec"]
        if service["ID"] not in running or "Replicated" not in spec["Mode"]:
            continue
        placement = spec["TaskTemplate"].get("Placement") or {}
        fitting = [one for one in others if suits(placement.get("Constraints") or (), one)]
        mounts = mounts_of(spec)
        paths = sorted({one["Source"] for one in mounts if one["Type"] == "bind"})
        if not fitting:
            yield f"the constraints of {spec['Name']} suit no other node: change them, and deploy"
        elif len(placement.get("Platforms") or ()) == 1 and _platform(node) not in map(
            _platform, fitting
        ):
            yield f"the image of {spec['Name']} is for an architecture that no other node has"
        elif paths and not _has_paths(client, fitting, paths):
            yield f"{spec['Name']} mounts {', '.join(paths)}, which no other node has: copy it"


def _platform(node: Node) -> Json:
    return dict(node["Description"]["Platform"])


def _has_paths(client: EngineClient, nodes: Sequence[Node], paths: list[str]) -> bool:
    """Whether one of the nodes may have all these paths."""
    ids = {one["ID"] for one in nodes}
    answers = client.request("POST", "/stackyard/paths", body={"Paths": paths})["Nodes"]
    return any(one["ID"] in ids and "missing" not in one["States"] for one in answers)


def _other_nodes(nodes: Sequence[Node], node: Node) -> list[Node]:
    ready = (one for one in nodes if one["Status"]["State"] == "ready" and one["ID"] != node["ID"])
    return [one for one in ready if one["Spec"].get("Availability", "active") == "active"]
