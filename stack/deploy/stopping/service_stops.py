"""Stops services in the reverse order of their dependencies, and sends changes of a service's spec.

`stack.engine_api.stopping` makes the changes to a spec that stop, start or restart a service.
"""

from collections.abc import Callable, Iterable
from copy import deepcopy

from stack.deploy.poller import Poller
from stack.deploy.waiting.task_status import has_ended
from stack.engine.client import EngineClient, repeated_if_changed
from stack.engine.payloads import Json, Node, node_name
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.stopping import interim_stop_spec, stop_spec
from stack.errors import TimedOut


def stop_services(
    client: EngineClient,
    specs: Iterable[Json],
    report: Callable[[str], None],
    poller: Poller,
    timeout_s: float,
    warn: Callable[[list[str]], None] = lambda _: None,
    *,
    is_interim: bool = False,
) -> None:
    """Stop services and wait for their tasks; `report` gets each name, and `warn` the warnings.

    With `is_interim`, the command starts the services again, so no rollback returns to this stop.

    Raises:
        TimedOut: a task has not stopped.
    """
    stop = interim_stop_spec if is_interim else stop_spec
    left = list(specs)
    stopping: dict[str, Json] = {}
    late = TimedOut(f"tasks have not stopped after {timeout_s:g} s: see 'stack ps'")

    def advance() -> bool:
        for name in list(stopping):
            nodes = _nodes_with_tasks(client, name)
            if all(map(_is_down, nodes)):  # such a node stops its tasks when it returns
                left.remove(stopping.pop(name))
                report(name)
                warn([_may_still_run(name, node) for node in nodes])
        for spec in _next_to_stop(left):
            if spec["Name"] not in stopping:
                warn(change_service(client, spec["Name"], stop))
                stopping[spec["Name"]] = spec
        return not left

    poller.wait_until(advance, lambda: late, timeout_s)


@repeated_if_changed
def change_service(client: EngineClient, name: str, change: Callable[[Json], None]) -> list[str]:
    """Change the spec of a service, unless it is so already; return the server's warnings."""
    found = client.service(name)
    spec = deepcopy(found["Spec"])
    change(spec)
    if spec == found["Spec"]:
        return []
    return list(client.update_service(found["ID"], found["Version"]["Index"], spec))


def _next_to_stop(specs: list[Json]) -> list[Json]:
    """Return the services on which none of the others depends, or all if they form a cycle."""
    needed = {name for spec in specs for name in dependencies_of(spec.get("Labels") or {})}
    return [spec for spec in specs if spec["Name"] not in needed] or specs


def _nodes_with_tasks(client: EngineClient, name: str) -> list[Node]:
    """Return the nodes on which a service has a task left."""
    ids = {one.get("NodeID") for one in client.tasks({"service": name}) if not has_ended(one)}
    return [node for node in client.nodes() if node["ID"] in ids]


def _is_down(node: Node) -> bool:
    return bool(node["Status"]["State"] == "down")


def _may_still_run(name: str, node: Node) -> str:
    return (
        f"{name} may still run on {node_name(node)}, which is down: that node stops it when it"
        " returns to the cluster"
    )
