"""Converts nodes, services and tasks to short JSON, for clients that show all of them at once.

The members are those of the Engine API, but of a container's settings only the image and the IDs of
secrets and configs are there: not its variables, commands and labels, which may hold passwords.
"""

from typing import Any, Final

import msgspec

from cluster.api.convert.nodes import node_json
from cluster.api.convert.objects import rfc3339
from cluster.api.convert.services import service_json
from cluster.api.convert.tasks import explanation_json
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import Node
from cluster.model.services.endpoint import EndpointSpec
from cluster.model.services.service import Service, numbers_of
from cluster.model.spec_struct import kept
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.store.state import ClusterState
from stack.engine_api.extensions import port_settings_of
from stack.engine_api.redaction import redacted
from stack.engine_api.well_known import NAMESPACE_LABEL

_SERVICE_MEMBERS: Final = ("ID", "CreatedAt", "UpdatedAt", "Endpoint", "UpdateStatus")


def node_overview_json(
    node: Node, *, is_leader: bool, lag: ManagerLag | None = None
) -> dict[str, Any]:
    """Return a node without its certificates and plugins."""
    shown = node_json(node, is_leader=is_leader, lag=lag)
    shown["Description"].pop("TLSInfo", None)
    shown["Description"].get("Engine", {}).pop("Plugins", None)
    return shown


def service_overview_json(service: Service, state: ClusterState) -> dict[str, Any]:
    """Return a service without the settings of its containers.

    `HasPreviousSpec` says whether it can be rolled back. A port that is published on some addresses
    only has them in `HostIPs`, and one that is open to some sources only has these in `Allow`.
    """
    whole = service_json(service, state)
    shown: dict[str, Any] = {name: whole[name] for name in _SERVICE_MEMBERS if name in whole}
    shown["Endpoint"].pop("Spec", None)
    limits = {numbers_of(one): one for one in port_settings_of(service.spec.labels)}
    named = set(map(numbers_of, (service.spec.endpoint_spec or EndpointSpec()).ports))
    for port, given in zip(shown["Endpoint"].get("Ports", ()), service.endpoint.ports, strict=True):
        target, _, protocol = numbers = numbers_of(given)
        if one := limits.get(numbers if numbers in named else (target, 0, protocol)):  # 0: any
            port.update(kept(HostIPs=one.addresses, Allow=one.allow))
    stack = stack_of(service.spec.labels)
    template = service.spec.task_template
    container = template.container
    shown["Spec"] = {
        "Name": service.spec.name,
        "Labels": {NAMESPACE_LABEL: stack} if stack else {},
        "Mode": msgspec.to_builtins(service.spec.mode),
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": container.image,
                "Secrets": [{"SecretID": one.secret_id} for one in container.secrets],
                "Configs": [{"ConfigID": one.config_id} for one in container.configs],
            },
            "Networks": [{"Target": network.target} for network in template.networks],
        },
    }
    shown["HasPreviousSpec"] = service.previous_spec is not None
    return shown


def task_overview_json(task: Task) -> dict[str, Any]:
    """Return a task without its settings, networks and version."""
    status = task.status
    shown: dict[str, Any] = {
        "Timestamp": rfc3339(status.timestamp),
        "State": status.state.spelled,
        "Message": status.message,
    }
    if status.error:
        shown["Err"] = redacted(status.error)  # the engine may quote a command or mount options
        shown |= explanation_json(status)
    if status.failed_check is not None:
        shown["UnhealthySince"] = rfc3339(task.health_changed_at)
    shown |= kept(ClosedPorts=list(status.closed_ports))
    if status.container is not None:
        shown["ContainerStatus"] = {
            "ContainerID": status.container.container_id,
            "ExitCode": status.container.exit_code,
        }
    return {
        "ID": task.id,
        "ServiceID": task.service_id,
        "Slot": task.slot,
        "NodeID": task.node_id,
        "CreatedAt": rfc3339(task.meta.created_at),
        "Status": shown,
        "DesiredState": task.desired_state.spelled,
        "Spec": {"ContainerSpec": {"Image": task.spec.container.image}},
    }
