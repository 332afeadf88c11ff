"""Lists the ports that services publish, for `network_views` and the doctor; pure."""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.model.networks.network_view import PublishedPort
from cluster.model.services.service import Service, numbers_of
from cluster.model.tasks.hooks import extensions_of
from cluster.store.state import ClusterState
from stack.engine_api.extensions import EVERY_ADDRESS, PortExtensions, port_settings_of


def published_ports(state: ClusterState) -> list[PublishedPort]:
    """Return the ports that every node publishes."""
    services = (service for service in state.services if service.endpoint.ports)
    ports = [port for service in services for port in _published_of(service)]
    return sorted(ports, key=lambda p: (p.protocol, p.published_port))


def guarded_ports_of(service: Service | None) -> set[tuple[str, int]]:
    """Return protocol and number of a service's ports that have allowed sources, in either mode."""
    if service is None or not service.spec.ports:
        return set()
    in_host_mode = extensions_of(service.spec.task_template).ports
    return {
        *((port.protocol, port.published) for port in in_host_mode if port.allow),
        *((port.protocol, port.published_port) for port in _published_of(service) if port.allow),
    }


def _published_of(service: Service) -> Iterator[PublishedPort]:
    """Yield the ports that a service has and still wants.

    After a rollback to a port that another service has by now, the service keeps its newer port,
    which is not published: the spec does not say on which addresses.
    """
    settings = {numbers_of(one): one for one in port_settings_of(service.spec.labels)}
    spec = service.spec.endpoint_spec
    named = frozenset(spec.ports if spec is not None else ())
    for port in service.endpoint.ports:
        options = (port, replace(port, published_port=0))  # the cluster may have chosen the number
        wanted = next((one for one in options if one in named), None)
        if wanted is None or port.publish_mode == "host":
            continue
        extensions = settings.get(numbers_of(wanted)) or PortExtensions(target=port.target_port)
        yield PublishedPort(
            protocol=port.protocol or "tcp",
            published_port=port.published_port,
            target_port=port.target_port,
            service_id=service.id,
            keeps_source=not extensions.hide_client,
            allow=extensions.allow,
            addresses=extensions.addresses or (EVERY_ADDRESS if extensions.allow else ()),
        )
