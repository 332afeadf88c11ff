"""Lists the ports of databases that are open to everybody, before ``stack cluster upgrade``.

An upgrade leaves them open, and the next deployment of their stack asks for a choice.
`stack.engine_api.database_ports` says which ports these are.
"""

from collections.abc import Iterable, Iterator

from stack.engine.payloads import Json, Service
from stack.engine_api.database_ports import Program, undecided_ports
from stack.engine_api.well_known import UNLIMITED_PORTS_LABEL


def open_database_ports(cluster: Json, services: Iterable[Service]) -> Iterator[str]:
    """Yield a name for each such port; `cluster` is the response of ``GET /swarm``."""
    closes_ports = "StackyardRelease" in cluster  # a manager of 0.7.0 names none
    for service in services:
        spec = service["Spec"]
        labels = spec.get("Labels") or {}
        if closes_ports and UNLIMITED_PORTS_LABEL not in labels:
            continue
        container = spec["TaskTemplate"].get("ContainerSpec") or {}
        command = [*(container.get("Command") or ()), *(container.get("Args") or ())]
        program = Program(container.get("Image", ""), command, container.get("Env") or ())
        ports = (
            (one.get("TargetPort", 0), one.get("PublishedPort", 0), one.get("Protocol") or "tcp")
            for one in (spec.get("EndpointSpec") or {}).get("Ports") or ()
        )
        for port in undecided_ports(ports, labels, program):
            yield f"port {port.name} of {spec['Name']}"
