"""Finds the ports of databases that Compose has opened to everybody, and that a cluster closes.

Their clients outside the cluster would be cut off, so `obstacles` asks for a choice first.
`stack.engine_api.database_ports` says which ports these are.
"""

from collections.abc import Iterator

from stack.compose.types import Port, Service
from stack.engine_api.database_ports import (
    PortNumbers,
    Program,
    is_database_port,
    is_labelled_public,
)
from stack.engine_api.losses import Loss


def closes_in_cluster(service: Service, port: Port) -> bool:
    """Whether a port is a database's own, and the files do not say who may reach it."""
    if port.host_ip or port.allow or is_labelled_public(_numbers_of(port), service.deploy.labels):
        return False
    environment = [f"{name}={value}" for name, value in service.environment.items()]
    program = Program(service.image, (*service.entrypoint, *service.command), environment)
    return is_database_port(port.target, port.protocol, program)


def cut_off_clients(service: Service, open_ports: list[Port]) -> Iterator[Loss]:
    """Yield a loss for each of a service's open ports that a cluster closes."""
    for port in open_ports:
        if closes_in_cluster(service, port):
            name = _numbers_of(port).name
            protocol = "" if port.protocol == "tcp" else f"/{port.protocol}"
            text = (
                f"database port {name} of {service.name} is open to everybody, and would close to"
                " all clients outside the cluster: list those that need it in x-allow at the port,"
                f" or write '0.0.0.0:{port.published or ''}:{port.target}{protocol}'"
            )
            yield Loss("port", name, text, (f"{name}/{port.protocol}",))


def _numbers_of(port: Port) -> PortNumbers:
    return PortNumbers(port.target, port.published, port.protocol)
