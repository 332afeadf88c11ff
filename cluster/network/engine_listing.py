"""Lists the local engine's networks and containers' endpoints, for `netd_process`.

`netd_process` compares them with those that it knows. The engine removes a container even if its
network driver did not respond, so endpoints that it no longer lists are orphaned. The engine
describes networks and endpoints to a driver only once, so those that this process has lost are read
back here. This module also finds out which firewall the engine uses. Never call it while handling a
call of the engine, which may hold locks that a listing needs.

``stack-netd`` starts before the engine and stays small, so it does without `cluster.engine.client`
and its aiohttp.
"""

import contextlib
import ipaddress
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import msgspec

from cluster.engine.errors import response_message, unreachable
from cluster.engine.single_request import single_request
from cluster.errors import NotFound, Unavailable
from cluster.model.networks.network_view import (
    ADDRESS6_OPTION,
    ADDRESS_OPTION,
    DEAD_END_OPTION,
    DRIVER_NAME,
    GATEWAY_OPTION,
    INGRESS6_OPTION,
    INGRESS_OPTION,
    NETWORK_OPTION,
    TASK_OPTION,
)
from cluster.network.device_names import INTERFACE_OPTION
from cluster.network.engine_endpoint import EngineEndpoint, EnginePort
from cluster.network.stored_state import StoredState

TIMEOUT_S: Final = 20.0
_MAY_BE_STARTING: Final = ("created", "restarting")
_BRIDGE_ID_CHARACTERS: Final = 12  # of a network's ID, in the name that the engine gives its device
_FALSE: Final = ("0", "f", "false")  # as the engine reads an option


class Listing(msgspec.Struct, frozen=True):
    """IDs of the engine's networks, and of the endpoints of containers in those of this driver.

    The endpoints of a container are listed once it has started, which takes minutes on a busy host.
    `awaiting` has the networks of containers that may be starting.
    """

    endpoints: frozenset[str]
    networks: frozenset[str]
    awaiting: frozenset[str] = frozenset()

    def lacks(self, endpoints: Mapping[str, str], networks: frozenset[str]) -> Listing:
        """Return those of the given endpoints and networks that the engine does not list.

        `endpoints` maps an endpoint's ID to the engine's ID of its network. Endpoints in a network
        of `awaiting` are left out, as their container may still be starting.
        """
        return Listing(
            endpoints=frozenset(
                endpoint
                for endpoint, network in endpoints.items()
                if endpoint not in self.endpoints and network not in self.awaiting
            ),
            networks=networks - self.networks,
        )


class Bridge(msgspec.Struct, frozen=True, kw_only=True):
    """A bridge network of the engine; `masqueraded` are the IPv4 subnets that it masquerades."""

    device: str
    masqueraded: tuple[str, ...] = ()
    is_internal: bool = False
    connects_members: bool = True


async def bridge_networks(engine_socket: Path) -> list[Bridge]:
    """Return the engine's bridge networks; errors as of `engine_listing`."""
    networks = await _get(engine_socket, "/networks", list[_Network])
    bridges = (_bridge(network) for network in networks if network.Driver == "bridge")
    return sorted(bridges, key=lambda bridge: bridge.device)


async def firewall_backend(engine_socket: Path) -> str:
    """Return the engine's firewall backend, such as "iptables" or "nftables+firewalld".

    Engines before release 28 do not report it; they have iptables only.

    Raises:
        Unavailable: the engine cannot be reached, or its response is not as expected.
    """
    info = await _get(engine_socket, "/info", dict[str, Any])
    return str((info.get("FirewallBackend") or {}).get("Driver", "iptables"))


async def has_ended(engine_socket: Path, container_id: str) -> bool:
    """Return whether a container has run and ended, or is gone; errors as of `engine_listing`."""
    try:
        found = await _get(engine_socket, f"/containers/{quote(container_id)}/json", dict[str, Any])
    except NotFound:
        return True
    return found["State"]["Status"] in {"exited", "dead"}


async def engine_listing(engine_socket: Path) -> Listing:
    """Return the engine's endpoints and networks.

    Raises:
        Unavailable: the engine cannot be reached, or its response is not as expected.
    """
    networks = await _get(engine_socket, "/networks", list[_Network])
    containers = await _members(engine_socket, networks)
    awaited: set[str] = set()
    for container in containers:
        if container.State in _MAY_BE_STARTING:
            # Engines list a network by ID, or by the name given when the container was created.
            for name, endpoint in container.NetworkSettings.Networks.items():
                awaited |= {name, endpoint.NetworkID}
    return Listing(
        endpoints=frozenset(
            endpoint.EndpointID
            for container in containers
            for endpoint in container.NetworkSettings.Networks.values()
            if endpoint.EndpointID
        ),
        networks=frozenset(network.Id for network in networks),
        awaiting=frozenset(n.Id for n in networks if n.Id in awaited or n.Name in awaited),
    )


async def read_engine_state(engine_socket: Path) -> StoredState:
    """Return the driver's networks and the containers' endpoints in them.

    Raises:
        Unavailable: the engine cannot be reached, or its response is not as expected.
    """
    listed = await _get(engine_socket, "/networks", list[_Network])
    networks = {
        network.Id: (network.Options or {})[NETWORK_OPTION]
        for network in listed
        if network.Driver == DRIVER_NAME and NETWORK_OPTION in (network.Options or {})
    }
    endpoints: dict[str, EngineEndpoint] = {}
    for container in await _members(engine_socket, listed):
        with contextlib.suppress(NotFound):  # removed since the listing
            path = f"/containers/{container.Id}/json"
            endpoints.update(_endpoints(await _get(engine_socket, path, _Container), networks))
    return StoredState(engine_networks=networks, endpoints=endpoints)


def _bridge(network: _Network) -> Bridge:
    options = {
        name.removeprefix("com.docker.network.bridge."): value
        for name, value in (network.Options or {}).items()
    }
    masquerades = (
        not network.Internal
        and options.get("enable_ip_masquerade", "").lower() not in _FALSE
        and options.get("gateway_mode_ipv4") != "routed"
    )
    subnets = (one.Subnet for one in network.IPAM.Config or ())
    return Bridge(
        device=options.get("name") or f"br-{network.Id[:_BRIDGE_ID_CHARACTERS]}",
        masqueraded=tuple(one for one in subnets if masquerades and one and ":" not in one),
        is_internal=network.Internal,
        connects_members=options.get("enable_icc", "").lower() not in _FALSE,
    )


async def _members(engine_socket: Path, networks: list[_Network]) -> list[_Container]:
    """Return the containers that are attached to any of the networks with Stackyard's driver."""
    ours = [key for one in networks if one.Driver == DRIVER_NAME for key in (one.Id, one.Name)]
    if not ours:
        return []
    filters = quote(msgspec.json.encode({"network": ours}))
    return await _get(engine_socket, f"/containers/json?all=1&filters={filters}", list[_Container])


def _endpoints(container: _Container, networks: dict[str, str]) -> dict[str, EngineEndpoint]:
    found: dict[str, EngineEndpoint] = {}
    for endpoint in container.NetworkSettings.Networks.values():
        options = endpoint.DriverOpts or {}
        address = options.get(ADDRESS_OPTION) or f"{endpoint.IPAddress}/{endpoint.IPPrefixLen}"
        if not endpoint.EndpointID or endpoint.NetworkID not in networks:
            continue
        try:
            interface = ipaddress.IPv4Interface(address)
        except ValueError:  # not an endpoint of this driver
            continue
        is_gateway = options.get(GATEWAY_OPTION) == "1"
        found[endpoint.EndpointID] = EngineEndpoint(
            engine_network=endpoint.NetworkID,
            network_id=networks[endpoint.NetworkID],
            address=str(interface.ip),
            prefix=interface.network.prefixlen,
            address6=options.get(ADDRESS6_OPTION, ""),
            is_dead_end=DEAD_END_OPTION in options,
            task_id=options.get(TASK_OPTION, ""),
            ingress_address=options.get(INGRESS_OPTION, "").partition("/")[0],
            ingress_address6=options.get(INGRESS6_OPTION, "").partition("/")[0],
            is_gateway=is_gateway,
            mac=endpoint.MacAddress,
            interface=options.get(INTERFACE_OPTION, ""),
            sandbox=container.NetworkSettings.SandboxKey,
            ports=tuple(_ports(container.HostConfig)) if is_gateway else (),
        )
    return found


def _ports(config: _HostConfig) -> Iterator[EnginePort]:
    """Yield the bindings of a container that name a port of the host."""
    for key, bindings in (config.PortBindings or {}).items():
        target, _, protocol = key.partition("/")
        for binding in bindings or ():
            if binding.HostPort.isdecimal():
                yield EnginePort(
                    protocol=protocol,
                    published_port=int(binding.HostPort),
                    target_port=int(target),
                    host_ip=binding.HostIp,
                )


async def _get[Found](engine_socket: Path, path: str, kind: type[Found]) -> Found:
    """Return the decoded response to a GET request."""
    place = f"{engine_socket}: {path.partition('?')[0]}"
    try:
        status, body = await single_request(engine_socket, "GET", path, timeout_s=TIMEOUT_S)
    except OSError as error:
        raise unreachable(str(engine_socket), error) from error
    if status != HTTPStatus.OK:
        message = f"{place}: {response_message(status, body)}"
        raise NotFound(message) if status == HTTPStatus.NOT_FOUND else Unavailable(message)
    with Unavailable.wraps(place, msgspec.DecodeError):
        return msgspec.json.decode(body, type=kind)


class _Endpoint(msgspec.Struct):
    EndpointID: str = ""
    NetworkID: str = ""
    IPAddress: str = ""
    IPPrefixLen: int = 0
    MacAddress: str = ""
    DriverOpts: dict[str, str] | None = None


class _Settings(msgspec.Struct):
    Networks: dict[str, _Endpoint] = {}
    SandboxKey: str = ""


class _Binding(msgspec.Struct):
    HostIp: str = ""
    HostPort: str = ""


class _HostConfig(msgspec.Struct, frozen=True):
    PortBindings: dict[str, list[_Binding] | None] | None = None


class _Container(msgspec.Struct):
    Id: str
    NetworkSettings: _Settings
    HostConfig: _HostConfig = _HostConfig()
    State: str | dict[str, Any] = ""  # a word in listings


class _Range(msgspec.Struct):
    Subnet: str = ""


class _Ipam(msgspec.Struct, frozen=True):
    Config: list[_Range] | None = None


class _Network(msgspec.Struct):
    Id: str
    Name: str = ""
    Driver: str = ""
    Options: dict[str, str] | None = None
    Internal: bool = False
    IPAM: _Ipam = _Ipam()
