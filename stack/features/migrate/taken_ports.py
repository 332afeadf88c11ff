"""Finds the published ports of Compose's containers that other services of the cluster claim.

Such a port is open on every node, so neither the stack nor an old container could have it.
"""

from collections.abc import Collection, Iterable, Iterator, Set

from stack.engine.client import EngineClient
from stack.engine.payloads import Service, stack_in
from stack.engine_api import proxy
from stack.features.migrate.containers import Container


def taken_ports(
    client: EngineClient, project: str, containers: Iterable[Container]
) -> Iterator[str]:
    """Yield a line for each such port, with its way out."""
    needed = {port for one in containers if one.is_live for port in one.published}
    return claimed_ports(client.services(), project, needed, {project})


def claimed_ports(
    services: Iterable[Service], project: str, needed: Set[str], leaving: Collection[str]
) -> Iterator[str]:
    """Yield a line for each port, such as "80/tcp", that a stack which is not `leaving` claims."""
    for service in services:
        spec = service["Spec"]
        if stack_in(spec) in leaving:
            continue
        ports = (spec.get("EndpointSpec") or {}).get("Ports") or ()
        on_all_nodes = (one for one in ports if one.get("PublishMode") != "host")
        claimed = {
            f"{one.get('PublishedPort')}/{one.get('Protocol', 'tcp')}" for one in on_all_nodes
        }
        remedy = "give one of them another port"
        if spec["Name"] == proxy.SERVICE:  # on standby, it takes a port as soon as that is free
            claimed |= {f"{proxy.HTTP_PORT}/tcp", f"{proxy.HTTPS_PORT}/tcp"}
            remedy = "remove the reverse proxy for now, with 'stack proxy down'"
        for port in sorted(claimed & needed):
            yield f"{project} needs port {port}, which service {spec['Name']} claims: {remedy}"
