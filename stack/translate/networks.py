"""Translates networks, the attachments of services to them, and published ports.

Settings that the Engine API has no member for go into the extension label, a service label with
JSON that `stack.engine_api.extensions` describes.
"""

from collections.abc import Iterator, Sequence
from typing import cast

from msgspec.structs import replace

from stack.compose.types import Compose, Ipam, Network, Port, Service
from stack.engine.payloads import Json
from stack.engine_api.extensions import (
    EVERY_ADDRESS,
    LOOPBACK_ONLY,
    NetworkExtensions,
    PortExtensions,
    Protocol,
)
from stack.errors import ComposeError
from stack.translate.json_members import filled, plain
from stack.translate.object_names import full_name, is_predefined, labelled
from stack.translate.preparation import is_one

_MODES_OF_THE_NODE = ("host", "none")


def network_request(stack: str, network: Network) -> Json:
    """The body of ``POST /networks/create``."""
    request: Json = {
        "Name": full_name(stack, network),
        "Driver": network.driver or "overlay",
        "Scope": "",
        "Internal": network.internal,
        "Attachable": network.attachable,
        "Ingress": False,
        "ConfigOnly": False,
        "ConfigFrom": None,
        "Options": network.driver_opts,
        "Labels": labelled(stack, network.labels),
        "IPAM": None,
    }
    if network.ipam != Ipam():
        request["IPAM"] = {
            "Driver": network.ipam.driver,
            "Options": network.ipam.options or None,
            "Config": network.ipam.config,
        }
    if network.enable_ipv4 is not None:
        request["EnableIPv4"] = network.enable_ipv4
    if network.enable_ipv6 is not None:
        request["EnableIPv6"] = network.enable_ipv6
    return plain(request)


def link_aliases(compose: Compose) -> dict[str, list[str]]:
    """The names that links give to each service."""
    aliases: dict[str, list[str]] = {}
    for service in compose.services:
        for alias, linked in service.links.items():
            aliases.setdefault(linked, []).append(alias)
    return aliases


def attachments(compose: Compose, service: Service, linked_as: Sequence[str]) -> list[Json]:
    """A service's ``TaskTemplate.Networks``, in the order of their targets.

    ``network_mode: bridge`` needs none: a task without networks is on its engine's bridge.
    """
    if service.network_mode in _MODES_OF_THE_NODE:
        return [{"Target": service.network_mode}]
    own_name = [service.container_name] if service.container_name and is_one(service) else []
    joined: list[Json] = []
    for reference in service.networks:
        target = full_name(compose.name, compose.networks[reference.name])
        attachment: Json = {"Target": target}
        if not is_predefined(target):
            names = [*reference.aliases, service.name, *own_name, *linked_as]
            attachment["Aliases"] = list(dict.fromkeys(names))
        if reference.driver_opts:
            attachment["DriverOpts"] = reference.driver_opts
        joined.append(attachment)
    return sorted(joined, key=lambda attachment: str(attachment["Target"]))


def network_settings(compose: Compose, service: Service) -> dict[str, NetworkExtensions]:
    """Return the extension label's ``networks``: the settings by the names of the networks."""
    return {
        full_name(compose.name, compose.networks[joined.name]): joined.settings
        for joined in service.networks
        if joined.settings != NetworkExtensions()
    }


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
        addresses = _addresses([port.host_ip for port in ports])
        allow = ports[0].allow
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
    if "" in named:  # a wildcard says that the port is meant for everybody, so it must remain
        return () if set(named).isdisjoint(EVERY_ADDRESS) else EVERY_ADDRESS
    ipv4_wildcard, ipv6_wildcard = EVERY_ADDRESS
    kept = []
    for address in named:
        wildcard = ipv6_wildcard if ":" in address else ipv4_wildcard
        if address == wildcard or wildcard not in named:
            kept.append(address)
    return tuple(kept)


def _single_ports(service: Service) -> Iterator[Port]:
    """Yield the ports with each range expanded, as Docker's client publishes all of its ports.

    A range in mode host is kept, as only the node knows which of its ports is free.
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
