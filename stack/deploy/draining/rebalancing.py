"""Waits for tasks to leave drained nodes, and requests and follows a rebalancing."""

from collections.abc import Callable, Sequence

from stack.deploy.poller import Poller
from stack.deploy.waiting.task_status import has_ended
from stack.engine.client import EngineClient, repeated_if_changed
from stack.engine.payloads import Json, Node, node_name
from stack.engine_api.well_known import REBALANCE_LABEL
from stack.engine_api.wording import counted
from stack.errors import NotConverged, StackError


def wait_until_empty(
    client: EngineClient, nodes: Sequence[Node], *, timeout_s: float, report: Callable[[str], None]
) -> None:
    """Poll until no task runs on the nodes.

    Raises:
        NotConverged: the time is over; the message names how many tasks are left, and why their
            replacements do not run.
    """
    names = {node["ID"]: node_name(node) for node in nodes}
    reported: dict[str, int] = {}

    def look() -> bool:
        tasks = client.tasks({"node": list(names)})
        left = [t for t in tasks if not has_ended(t)]
        for node_id, name in names.items():
            count = sum(1 for task in left if task.get("NodeID") == node_id)
            if reported.get(node_id) != count:
                reported[node_id] = count
                report(f"{name}: {counted(count, 'task')} left")
        return not left

    def why() -> str:
        services = {
            task["ServiceID"] for task in client.tasks({"node": list(names)}) if not has_ended(task)
        }
        reasons = {
            str(task["Status"]["Err"])
            for task in client.tasks()
            if task.get("ServiceID") in services
            and task.get("DesiredState") in ("ready", "running")
            and task.get("Status", {}).get("Err")
        }
        left = ", ".join(f"{names[node_id]}: {count}" for node_id, count in reported.items())
        return "; ".join((f"tasks are left after {timeout_s:g} s ({left})", *sorted(reasons)))

    Poller().wait_until(look, lambda: NotConverged(why()), timeout_s)


@repeated_if_changed
def request_rebalancing(client: EngineClient, request: str) -> str:
    """Request that tasks be rebalanced; an empty request cancels the last one.

    Returns:
        The request in progress: an earlier one that has not ended, or the new one.
    """
    cluster = client.cluster()
    spec: Json = cluster["Spec"]
    labels = dict(spec.get("Labels") or {})
    present = labels.get(REBALANCE_LABEL, "")
    progress = cluster.get("StackyardRebalancing") or {}
    is_under_way = progress.get("Request") == present and progress.get("State") == "moving"
    if request and present and is_under_way:
        return str(present)
    if request:
        labels[REBALANCE_LABEL] = request
    elif labels.pop(REBALANCE_LABEL, None) is None:
        raise StackError("no rebalance has been started")
    client.update_cluster(cluster["Version"]["Index"], {**spec, "Labels": labels})
    return request


def wait_until_balanced(
    client: EngineClient, request: str, *, timeout_s: float, report: Callable[[str], None]
) -> None:
    """Poll until a rebalancing is done.

    Raises:
        NotConverged: the time is over, or it was stopped; the message says why.
    """
    reported: list[str] = []

    def look() -> bool:
        progress = client.cluster().get("StackyardRebalancing") or {}
        if progress.get("Request") != request:
            return False
        count = counted(progress.get("Moved", 0), "task")
        message = progress.get("Message", "")
        if progress["State"] == "stopped":
            raise NotConverged(f"stopped after {count}: {message}")
        is_done = bool(progress["State"] == "done")
        line = f"{count} moved" if is_done else f"{count} moved or moving: {message}"
        if reported[-1:] != [line]:
            reported.append(line)
            report(line)
        return is_done

    def why() -> str:
        last = reported[-1] if reported else "the cluster has not begun"
        return f"not done after {timeout_s:g} s, and still going on: {last}"

    Poller().wait_until(look, lambda: NotConverged(why()), timeout_s)
