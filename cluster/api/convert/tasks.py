"""Converts tasks, and attachments of plain containers, to the API's JSON."""

from typing import Any, Final

import msgspec
from msgspec.structs import replace

from cluster.api.convert.networks import attachment_json
from cluster.api.convert.objects import common_members, rfc3339
from cluster.api.convert.services import show_swap, task_spec_json
from cluster.commands.limited_ports import limit_warnings
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.ipv6 import named_by
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.services.service import NetworkAttachmentConfig, TaskSpec
from cluster.model.spec_struct import kept
from cluster.model.tasks.explanations import explain
from cluster.model.tasks.task import ContainerStatus, Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.store.state import ClusterState
from stack.engine_api.extensions import Extensions, label_text, port_settings_of
from stack.engine_api.redaction import redacted
from stack.engine_api.well_known import EXTENSION_LABEL

ATTACHMENT_RUNTIME: Final = "attachment"
"""The runtime by which clients request attachments of plain containers."""


def task_json(task: Task, state: ClusterState, *, with_swap: bool = False) -> dict[str, Any]:
    """Return a task as the API shows it; `state` knows its networks."""
    shown = common_members(task.id, task.meta)
    shown["Labels"] = {}
    shown["Spec"] = task_spec_json(task.spec)
    if with_swap:
        show_swap(shown["Spec"], task.spec)
    shown["ServiceID"] = task.service_id
    if task.one_off:
        shown["Name"] = task.name
        if ports := port_settings_of(task.service_labels):  # no service shows them
            shown["Labels"] = {EXTENSION_LABEL: label_text(Extensions(ports=ports))}
        shown |= kept(StackyardPortWarnings=list(limit_warnings(state, task.service_spec, None)))
    shown |= kept(Slot=task.slot, NodeID=task.node_id)
    shown |= kept(RemovedNodeName=_name_of_removed_node(task, state))
    shown["Status"] = _status(_with_container(task.status))
    if failed := task.status.failed_check:
        shown["Status"]["UnhealthySince"] = rfc3339(task.health_changed_at)
        shown["Status"] |= kept(HasData=failed.has_data, UnhealthyAfter=failed.lead_ns)
    shown["DesiredState"] = task.desired_state.spelled
    shown |= kept(GenericResources=msgspec.to_builtins(task.assigned_generic_resources))
    attachments = []
    for attachment in task.networks:
        network = state.network(attachment.network_id)
        if network is not None:
            attachments.append(
                attachment_json(network, attachment, named_by(task.spec, network.spec.name))
            )
    shown |= kept(NetworksAttachments=attachments)
    if task.is_of_job:
        shown["JobIteration"] = kept(Index=task.job_iteration)
    return shown


def _name_of_removed_node(task: Task, state: ClusterState) -> str:
    """Return the name of a task's node if clients can no longer look it up, else ""."""
    if not task.node_id or state.cluster is None or state.node(task.node_id) is not None:
        return ""
    return next((one.hostname for one in state.cluster.removed_nodes if one.id == task.node_id), "")


def _with_container(status: TaskStatus) -> TaskStatus:
    """Return a status with a container, from the state on in which a task has one.

    Templates such as `{{.Status.ContainerStatus.ContainerID}}` fail if the member is missing, and
    scripts use them for every task of a service, also for rejected ones.
    """
    if status.container is not None or status.state <= TaskState.READY:
        return status
    return replace(status, container=ContainerStatus())


def attachment_task_json(place: Attachment, state: ClusterState) -> dict[str, Any]:
    """Return a plain container's attachment as Docker Swarm shows it: as a task without a service.

    It is running while the container is. A stopped container keeps its attachment, which is ready.
    """
    endpoint = place.endpoint
    network = state.network(place.network_id)
    wanted = attachment_desired_state(place)
    status = TaskStatus(state=wanted, message="started" if wanted is TaskState.RUNNING else "")
    if endpoint is None:
        status = TaskStatus(state=TaskState.PREPARING)
    shown = common_members(place.id, place.meta)
    shown["Labels"] = {}
    spec = TaskSpec(networks=(NetworkAttachmentConfig(target=place.network_id),))
    shown["Spec"] = {
        "NetworkAttachmentSpec": {
            "ContainerID": endpoint.container_id if endpoint is not None else ""
        },
        **task_spec_json(spec),
        "Runtime": ATTACHMENT_RUNTIME,
    }
    shown["NodeID"] = place.node_id
    shown["Status"] = _status(replace(status, timestamp=place.meta.updated_at))
    shown["DesiredState"] = wanted.spelled
    if network is not None:
        joined = NetworkAttachment(network_id=network.id, address=place.address)
        named = endpoint.address6 if endpoint is not None else ""
        shown["NetworksAttachments"] = [attachment_json(network, joined, named)]
    return shown


def attachment_desired_state(place: Attachment) -> TaskState:
    """Return an attachment's desired state: running, or ready while its container is stopped."""
    is_stopped = place.endpoint is not None and not place.endpoint.is_running
    return TaskState.READY if is_stopped else TaskState.RUNNING


def explanation_json(status: TaskStatus) -> dict[str, Any]:
    """Return the members of a status that explain its error: to programs, and to people."""
    cause, next_step = explain(status)
    # The engine may quote a command or mount options.
    return kept(Reason=status.reason, Cause=redacted(cause), NextStep=redacted(next_step))


def _status(status: TaskStatus) -> dict[str, Any]:
    shown: dict[str, Any] = {"Timestamp": rfc3339(status.timestamp), "State": status.state.spelled}
    warnings = status.all_warnings
    shown |= kept(Message=status.message, Err=status.error, Warnings=warnings)
    if status.reason:
        shown |= explanation_json(status)
    shown |= kept(OpenPorts=list(status.open_ports), ClosedPorts=list(status.closed_ports))
    shown |= kept(
        IncompleteData=dict(status.incomplete_data),
        PortWait=status.port_wait_ns,
        KilledAfter=status.killed_after_ns,
    )
    if status.container is not None:
        shown["ContainerStatus"] = {
            "ContainerID": status.container.container_id,
            "PID": status.container.pid,
            "ExitCode": status.container.exit_code,
        }
    shown["PortStatus"] = {"Ports": msgspec.to_builtins(status.ports)} if status.ports else {}
    return shown
