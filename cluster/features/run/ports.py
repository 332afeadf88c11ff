"""Publishes ports for a one-off task, which has none unless the user asks for them.

The ports are opened in mode host, on the task's node. A service that is stopped still holds its
ports on all nodes, so a task that asks for these ports *stands in* for it and gets their traffic.
"""

from msgspec.structs import replace

from cluster.allocator.ports import with_ports
from cluster.commands.limited_ports import as_written
from cluster.commands.service_validation import with_defaults
from cluster.errors import InvalidArgument
from cluster.model.services.endpoint import EndpointSpec
from cluster.model.services.service import Service, ServiceSpec
from cluster.rules.extensions import decode_extensions
from cluster.store.state import ClusterState
from stack.engine_api.extensions import label_text
from stack.engine_api.well_known import EXTENSION_LABEL


def can_stand_in(state: ClusterState, sent: ServiceSpec, origin: Service) -> bool:
    """Whether a run asks for exactly the ports of its service, which holds them without a task."""
    has_ingress_port = any(port.publish_mode != "host" for port in origin.spec.ports)
    written = as_written(origin.spec)
    has_same_ports = with_defaults(sent).ports == written.ports
    has_same_settings = (
        decode_extensions(sent.labels).ports == decode_extensions(written.labels).ports
    )
    return has_ingress_port and has_same_ports and has_same_settings and is_idle(state, origin)


def is_idle(state: ClusterState, service: Service) -> bool:
    """Whether no task of a service runs or is about to."""
    return not any(task.is_active for task in state.tasks_of_service(service.id))


def with_ports_of(spec: ServiceSpec, sent: ServiceSpec, *, stands_in: bool) -> ServiceSpec:
    """Return the spec of a run with the ports that were sent, their addresses and their guards."""
    ports = sent.ports
    settings = decode_extensions(sent.labels).ports
    if not stands_in:
        ports = tuple(replace(port, publish_mode="host") for port in ports)
        limited = (one for one in settings if one.host_ips or one.allow)
        settings = tuple(replace(one, hide_client=False) for one in limited)
    extensions = replace(decode_extensions(spec.labels), ports=settings)
    labels = {**spec.labels, EXTENSION_LABEL: label_text(extensions)}
    return replace(spec, labels=labels, endpoint_spec=EndpointSpec(ports=ports))


def check_free(state: ClusterState, run: Service, origin: Service | None) -> None:
    """Refuse the ports of a run if a service publishes one of them on all nodes.

    Raises:
        InvalidArgument: a service has one of the ports.
    """
    held = origin.endpoint.ports if origin else ()
    taken = {(port.published_port, port.protocol) for port in held if port.publish_mode != "host"}
    for port in run.spec.ports:
        if (port.published_port, port.protocol) in taken:
            name = run.spec.name
            raise InvalidArgument(
                f"port {port.published_port} is in use by {name}: choose another one with"
                f" -p PORT:{port.target_port}, or use --service-ports after 'stack stop {name}'"
            )
    with_ports(state, run)
