"""Translates published ports to the API's ``EndpointSpec``, and their other settings to a label."""

from collections.abc import Iterator
from typing import cast

from msgspec.structs import replace

from stack.compose.types import Port, Service
from stack.engine.payloads import Json
from stack.engine_api.extensions import EVERY_ADDRESS, LOOPBACK_ONLY, PortExtensions, Protocol
from stack.errors import ComposeError
from stack.translate.json_members import filled


def endpoint_spec(service: Service) -> Json:
    """Endpoint mode and published ports, in the order of the published port."""
    in_order = sorted(_single_ports(service), key=lambda port: port.published)
    ports = {tuple(payload.items()): payload for payload in map(_port, in_order)}  # each once
    return filled({"Mode": service.deploy.endpoint_mode, "Ports": list(ports.values())})


def port_settings(service: Service) -> tuple[PortExtensions, ...]:
    """Return the extension label's ``ports``: addresses, allowed sources and hidden clients.

    Raises:
        ComposeError: entries of one port allow different sources.
    """
    by_port: dict[tuple[int, int, str], list[Port]] = {}
    for port in _single_ports(service):
        by_port.setdefault((port.target, port.published, port.protocol), []).append(port)
    settings = []
    for (target, published, protocol), ports in sorted(by_port.items()):
        addresses, allow = _addresses([port.host_ip for port in ports]), ports[0].allow
        if any(set(port.allow) != set(allow) for port in ports):
            raise ComposeError(
                f"services.{service.name}.ports: {published}:{target}/{protocol} is listed with "
                "different x-allow: give all its entries the same"
            )
        hides_client = any(port.hide_client for port in ports)
        if addresses or allow or hides_client:
            settings.append(
                PortExtensions(
                    target=target,
                    published=published,
                    protocol=cast("Protocol", protocol),
                    host_ips=LOOPBACK_ONLY if allow else addresses,
                    hide_client=hides_client,
                    allow=allow,
                    allow_at=addresses if allow else (),
                )
            )
    return tuple(settings)


def _addresses(named: list[str]) -> tuple[str, ...]:
    """Return the addresses without those that ``0.0.0.0`` or ``::`` includes; () for all."""
    if "" in named:
        return ()
    return tuple(a for a in named if a in EVERY_ADDRESS or EVERY_ADDRESS[":" in a] not in named)


def _single_ports(service: Service) -> Iterator[Port]:
    """Yield each port by itself: all of a range are published, as Docker's client does it.

    In mode host a range remains; which port of it is free is known on the node alone.
    """
    for port in service.ports:
        if not port.published_end or port.mode == "host":
            yield port
            continue
        for number in range(port.published, port.published_end + 1):
            yield replace(port, published=number, published_end=0)


def _port(port: Port) -> Json:
    return {
        "Protocol": port.protocol,
        "TargetPort": port.target,
        **filled({"Name": port.name, "PublishedPort": port.published}),
        "PublishMode": port.mode,
    }
