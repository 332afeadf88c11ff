"""Keeps the tasks of a migration's deployment on the old server, which has the images and the data.

No task then has to wait for a download during the downtime, and none starts before its node has
reported a volume. The constraint is removed once the stack runs, which restarts no task.
"""

from copy import deepcopy

import msgspec

from stack.check.kept_storage import suits
from stack.deploy.lease import author
from stack.deploy.stopping.service_stops import change_service
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node, node_name
from stack.errors import StackError
from stack.features.migrate.facts import Facts
from stack.project_files.uses import fits_one_node
from stack.translate.object_names import scoped
from stack.translate.stack_spec import StackSpec


def services_to_hold(facts: Facts, node: Node) -> set[str]:
    """Return the full names of the services that can be kept on the server's node.

    Raises:
        StackError: a service with data cannot run there.
    """
    if node["Spec"].get("Availability", "active") != "active":
        name = node_name(node)
        raise StackError(
            f"{name} takes no tasks: run 'stack node update --availability active {name}'"
        )
    held = set()
    for service in facts.services:
        mounts = (one for each in facts.containers_of(service.name) for one in each.mounts)
        if suits(service.deploy.placement.constraints, node):
            if service.deploy.mode == "replicated" and fits_one_node(service):
                held.add(scoped(facts.compose.name, service.name))
        elif any(one.is_written for one in mounts):
            raise StackError(
                f"services.{service.name}.deploy.placement.constraints keep it away from"
                f" {node_name(node)}, which has its data: remove them, or give the node the labels"
            )
    return held


def held_on(wanted: StackSpec, services: set[str], node_id: str) -> StackSpec:
    """Return a stack in which some services must run on a node."""
    specs = deepcopy(wanted.services)
    for spec in (one for one in specs if one["Name"] in services):
        placement = spec["TaskTemplate"].setdefault("Placement", {})
        placement["Constraints"] = [*_constraints(spec), _constraint(node_id)]
    return msgspec.structs.replace(wanted, services=specs)


def release(client: EngineClient, stack: str, node_id: str) -> None:
    """Remove the constraints of `held_on`, and record the result as a revision."""

    def remove_constraint(spec: Json) -> None:
        others = [one for one in _constraints(spec) if one != _constraint(node_id)]
        spec["TaskTemplate"]["Placement"]["Constraints"] = others

    services = client.stack_services(stack)
    held = [one["ID"] for one in services if _constraint(node_id) in _constraints(one["Spec"])]
    for service_id in held:
        change_service(client, service_id, remove_constraint)
    if held:
        client.deploy_stack(stack, {"Author": author(), "Message": "migrated from Compose"})


def _constraint(node_id: str) -> str:
    return f"node.id=={node_id}"


def _constraints(spec: Json) -> list[str]:
    return list((spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ())
