"""Decides what the reboot of a node means for services, for `stack.hosts.reboot`.

All functions work on a `Snapshot` of what the API lists, and send nothing.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from stack.check.kept_storage import suits
from stack.deploy.draining.node_data import NodeData
from stack.deploy.waiting.task_status import has_ended, state_of
from stack.engine.payloads import Json, Node, Service, Task, mounts_of, node_name
from stack.engine_api.backup_policy import defaults_in, policy_in
from stack.engine_api.proxy import HTTP_PORT, HTTPS_PORT
from stack.hosts.growth import SAFE_MANAGERS


class Snapshot(NamedTuple):
    """The cluster at one moment. The services have their ``ServiceStatus``."""

    nodes: Sequence[Node]
    services: Sequence[Service]
    tasks: Sequence[Task]
    data: NodeData


def shortfalls(now: Snapshot) -> dict[str, int]:
    """Return the healthy replicas of the services that lack some, by the IDs of the services."""
    return {one["ID"]: _running(one) for one in _servers(now) if _running(one) < _wanted(one)}


def missing_replicas(now: Snapshot, at_first: Mapping[str, int]) -> str:
    """Say which services lack more replicas than by the `shortfalls` at first; "" if none does.

    A replica counts only while it is healthy. A new one is starting until its domains answer.
    """
    reasons = []
    for service in _servers(now):
        needed = min(_wanted(service), at_first.get(service["ID"], _wanted(service)))
        if _running(service) < needed and _is_replaced(service):
            reasons.append(f"{_name(service)} has {_running(service)} of {needed} replicas")
    return ", ".join(reasons)


def left_stopped(now: Snapshot, at_first: Mapping[str, int]) -> list[str]:
    """Return the services that have lost replicas for good, because of their restart policy."""
    return [
        _name(one)
        for one in _servers(now)
        if not _is_replaced(one) and _running(one) < at_first.get(one["ID"], _wanted(one))
    ]


def still_moving(now: Snapshot, node_id: str) -> list[str]:
    """Return the services whose tasks have yet to end on a drained node, and need not stay."""
    staying = {one["ID"] for one in now.services if "Global" in one["Spec"]["Mode"]}
    staying |= {one["ID"] for one in now.services if _name(one) in now.data.waiting_parts}
    names = {one["ID"]: _name(one) for one in now.services}
    unplaced = _unplaced_slots(now)
    moving = set()
    for task in _live_tasks(now, node_id):
        service_id = task.get("ServiceID", "")
        if not _is_wanted(task) or not (service_id in staying or _slot(task) in unplaced):
            moving.add(names.get(service_id, f"task {task.get('ID')}"))
    return sorted(moving)


def still_leaving(now: Snapshot, node_id: str) -> list[str]:
    """Return the services whose tasks have yet to end on a drained node.

    A task with the order start-first and without data keeps running if its replacement finds no
    node, as the proxy of a single manager does. Such a task ends with the host.
    """
    services = {one["ID"]: one for one in now.services}
    with_data = _users(_binding_data(now, node_id))
    unplaced = _unplaced_slots(now)
    names = set()
    for task in _live_tasks(now, node_id):
        service = services.get(task.get("ServiceID", ""))
        if service is None:
            names.add(f"task {task['ID']}")
            continue
        may_stay = _starts_first(service) and _name(service) not in with_data
        if not (may_stay and _is_wanted(task) and _slot(task) in unplaced):
            names.add(_name(service))
    return sorted(names)


def volumes_to_move(now: Snapshot, node_id: str) -> list[str]:
    """Return the volumes that --move-volumes takes off a node before its drain."""
    data = _binding_data(now, node_id)
    bound = _users([one for one in data if one in now.data.paths])
    bound |= {_name(one) for one in now.services if not _other_places(now, one, node_id)}
    for _ in data:  # services that share a volume stay together
        bound |= _users([one for one in data if bound.intersection(one["Services"])])
    return [one["Name"] for one in data if bound.isdisjoint(one["Services"])]


def to_back_up(listed: Sequence[Json]) -> list[Json]:
    """Return those of some backups, listed as in ``Copies``, that a reboot renews.

    A default one must be on another node and in order, or it could hold the reboot up for hours.
    """

    def is_quick(backups: Json) -> bool:
        has_basis = any(one["IsRenewed"] and not one.get("IsOnOwnNode") for one in backups["Kept"])
        return bool(backups["Wanted"]) and has_basis and not backups.get("Error")

    return [one for one in listed if not one.get("IsDefault") or is_quick(one)]


def stopped_volumes(now: Snapshot, node_id: str, listed: Sequence[Json]) -> list[Json]:
    """Return those of some backups, listed as in ``Copies``, that an emptied node can renew.

    A dump needs a running container, and so do the other volumes of its service.
    """
    data = _binding_data(now, node_id)
    dumping = set()
    for service in now.services:
        mounts = mounts_of(service["Spec"])
        if any(policy_in((one.get("VolumeOptions") or {}).get("Labels")).dump for one in mounts):
            dumping.add(_name(service))
    for _ in data:  # services that share a volume are backed up together
        dumping |= _users([one for one in data if dumping.intersection(one["Services"])])
    names = {one["Name"] for one in data if dumping.isdisjoint(one["Services"])}
    return [one for one in listed if one["Name"] in names]


def volumes_in_use(now: Snapshot, node_id: str) -> set[str]:
    """Return the volumes of a node whose services run there."""
    running = {_name(one) for one in now.services if _replicas_by_node(now, one)[node_id]}
    here = (one for one in now.data.volumes if one["NodeID"] == node_id and not one.get("IsIdle"))
    return {one["Name"] for one in here if running.intersection(one["Services"])}


def may_have_balancer(now: Snapshot) -> bool:
    """Whether a service publishes a port of the web, and a balancer has nodes to choose from."""
    endpoints = (one["Spec"].get("EndpointSpec") or {} for one in now.services)
    ports = {port.get("PublishedPort") for one in endpoints for port in one.get("Ports") or ()}
    return len(now.nodes) > 1 and bool(ports & {HTTP_PORT, HTTPS_PORT})


def consequences(now: Snapshot, node: Node, moving: Sequence[str]) -> Iterator[str]:
    """Yield a sentence for all that a node's reboot interrupts, if `moving` volumes leave it."""
    for service in sorted(now.services, key=_name):
        if effect := _effect_on(now, service, node, moving):
            yield f"{_name(service)} {effect}"
    for volume in _binding_data(now, node["ID"]):
        if volume["Name"] in moving and volume.get("Directory"):
            yield f"{volume['Directory']} becomes outdated, and its files may be set aside in it"
    managers = [one for one in now.nodes if one.get("ManagerStatus")]
    if not node.get("ManagerStatus") or len(managers) >= SAFE_MANAGERS:
        return
    yield "the cluster has no leader meanwhile, so it takes no commands and replaces no tasks"
    moved = _users([one for one in now.data.volumes if one["Name"] in moving])
    for service in now.services:
        is_elsewhere = _replicas_by_node(now, service).keys() - {node["ID"]}
        lease_s = _failover_after_s(now, service)
        if lease_s and (is_elsewhere or _name(service) in moved):
            yield (
                f"{_name(service)} is killed on its own node if that lasts {lease_s} s"
                " (failover_after), and then starts again with the same data"
            )


def _effect_on(now: Snapshot, service: Service, node: Node, moving: Sequence[str]) -> str:
    """Say what happens to a service, in words that follow its name; "" if it keeps serving."""
    replicas = _replicas_by_node(now, service)
    here = replicas[node["ID"]]
    if not here:
        return ""
    if _is_job(service):
        return "is a job, and is stopped if it still runs there"
    if not _is_replaced(service):
        return "is stopped there and does not start again, as its restart policy is none"
    is_all_here = here == replicas.total()
    loss = "is down" if is_all_here else f"lacks {here} of {replicas.total()} replicas"
    loss += f" until {node_name(node)} is back"
    data = _binding_data(now, node["ID"])
    own = [one["Name"] for one in data if _name(service) in one["Services"]]
    if staying := [name for name in own if name not in moving]:
        return f"{loss}, as its data is there: {', '.join(staying)}"
    if own:
        return f"is interrupted while its data moves: {', '.join(own)}"
    is_data_staying = any(one["Name"] not in moving for one in data)
    if _name(service) in now.data.waiting_parts and is_data_staying:
        return f"{loss}, as the data of its site is there"
    places = _other_places(now, service, node["ID"])
    if not places:
        return f"{loss}, as no other node can take over"
    # With one other node, the reboot of that node gathers all replicas here.
    may_gather = len(places) == 1 and replicas.keys() <= {node["ID"], places[0]["ID"]}
    if (is_all_here or may_gather) and not _starts_first(service):
        return "may be interrupted whenever it moves, unless it is updated start-first"
    return ""


def _other_places(now: Snapshot, service: Service, node_id: str) -> list[Node]:
    """Return the other nodes on which the placement of a service allows a further task."""
    if "Global" in service["Spec"]["Mode"]:
        return []
    placement = service["Spec"]["TaskTemplate"].get("Placement") or {}
    others = [
        one
        for one in now.nodes
        if one["ID"] != node_id and one["Spec"].get("Availability") == "active"
    ]
    if most := placement.get("MaxReplicas"):
        tasks = (task for task in now.tasks if task.get("ServiceID") == service["ID"])
        replicas = Counter(task.get("NodeID") for task in tasks if not has_ended(task))
        others = [one for one in others if replicas[one["ID"]] < most]
    return [one for one in others if suits(placement.get("Constraints") or (), one)]


def _binding_data(now: Snapshot, node_id: str) -> list[Json]:
    """Return the paths and volumes of a node that a task needs, and no other node could make."""
    here = (one for one in (*now.data.paths, *now.data.volumes) if one["NodeID"] == node_id)
    return [one for one in here if not one.get("IsIdle") and not one.get("IsRenewable")]


def _failover_after_s(now: Snapshot, service: Service) -> int:
    """Return the shortest `failover_after` of a service's volumes, 0 if they have none."""
    spec = service["Spec"]
    mounts = mounts_of(spec)
    policies = [policy_in((one.get("VolumeOptions") or {}).get("Labels")) for one in mounts]
    if _name(service) in _users(now.data.volumes) and not any(one.is_wanted for one in policies):
        policies = [defaults_in(spec.get("Labels"))]
    return min((one.failover_after_s for one in policies if one.failover_after_s), default=0)


def _replicas_by_node(now: Snapshot, service: Service) -> Counter[str]:
    tasks = (task for task in now.tasks if task.get("ServiceID") == service["ID"])
    return Counter(task["NodeID"] for task in tasks if _is_at_work(task))


def _live_tasks(now: Snapshot, node_id: str) -> list[Task]:
    return [task for task in now.tasks if task.get("NodeID") == node_id and not has_ended(task)]


def _unplaced_slots(now: Snapshot) -> set[str]:
    """Return the slots with a task that finds no node."""
    return {
        _slot(task)
        for task in now.tasks
        if state_of(task) == "pending" and task["Status"].get("Err") and _is_wanted(task)
    }


def _is_at_work(task: Task) -> bool:
    """Whether a task runs, or its container is left running with a closed port or failed check."""
    has_fault = bool(task["Status"].get("ClosedPorts") or task["Status"].get("UnhealthySince"))
    return state_of(task) == "running" or (state_of(task) == "starting" and has_fault)


def _users(data: Sequence[Json]) -> set[str]:
    return {name for one in data for name in one["Services"]}


def _servers(now: Snapshot) -> list[Service]:
    return [one for one in now.services if not _is_job(one)]


def _is_job(service: Service) -> bool:
    return not service["Spec"]["Mode"].keys() & {"Replicated", "Global"}


def _is_replaced(service: Service) -> bool:
    policy = service["Spec"]["TaskTemplate"].get("RestartPolicy") or {}
    return policy.get("Condition") != "none"


def _starts_first(service: Service) -> bool:
    return (service["Spec"].get("UpdateConfig") or {}).get("Order") == "start-first"


def _running(service: Service) -> int:
    return int(service["ServiceStatus"]["RunningTasks"])


def _wanted(service: Service) -> int:
    """Return how many replicas should run, without those that run once and have completed."""
    status = service["ServiceStatus"]
    completed = 0 if "Global" in service["Spec"]["Mode"] else status.get("CompletedTasks", 0)
    return int(status["DesiredTasks"] - completed)


def _name(service: Service) -> str:
    return str(service["Spec"]["Name"])


def _is_wanted(task: Task) -> bool:
    return task.get("DesiredState") in ("ready", "running")


def _slot(task: Task) -> str:
    return f"{task.get('ServiceID')}.{task.get('Slot')}"
