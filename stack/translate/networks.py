"""Translates networks: the requests that create them, and the attachments of services."""

from collections.abc import Sequence

from stack.compose.types import Compose, Ipam, Network, Service
from stack.engine.payloads import Json
from stack.engine_api.extensions import NetworkExtensions
from stack.translate.json_members import plain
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
