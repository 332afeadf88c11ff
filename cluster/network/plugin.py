"""Implements the engine's network driver: maps its calls to endpoints of the node's networks.

`cluster.network.netd_process` serves it on the plugin socket, and `node_network` does the work. The
engine holds locks during these calls, so nothing here may call the engine. It may repeat a call
after a failure, so each of them is idempotent. Protocol: libnetwork's remote driver.
"""

import asyncio
import ipaddress
from collections.abc import Callable
from concurrent.futures import Executor
from http import HTTPStatus
from typing import Any, Final

import msgspec

from cluster.errors import InvalidArgument
from cluster.model.networks.ipv6 import Ipv6Subnet
from cluster.model.networks.network_view import (
    ADDRESS6_OPTION,
    ADDRESS_OPTION,
    DEAD_END_OPTION,
    DRIVER_NAME,
    GATEWAY_OPTION,
    INGRESS6_OPTION,
    INGRESS_OPTION,
    NETWORK_OPTION,
    NO_IPV4_OPTION,
    TASK_OPTION,
)
from cluster.network.device_names import INTERFACE_OPTION, task_mac
from cluster.network.engine_endpoint import EngineEndpoint, EnginePort
from cluster.network.http_socket import Request, Response
from cluster.network.node_network import NodeNetwork
from cluster.runtime.log import log

CONTENT_TYPE: Final = "application/vnd.docker.plugins.v1.2+json"
GENERIC: Final = "com.docker.network.generic"
PORT_MAP: Final = "com.docker.network.portmap"
NEXT_HOP = 0
CONNECTED = 1
PROTOCOL_NAMES: Final = {6: "tcp", 17: "udp", 132: "sctp"}
_Interface = ipaddress.IPv4Interface | ipaddress.IPv6Interface


class Plugin:
    """Handles the engine's calls."""

    def __init__(self, networks: NodeNetwork, thread: Executor) -> None:
        """Handle the calls with `networks` in `thread`."""
        self._networks = networks
        self._thread = thread
        self._methods: dict[str, Callable[[dict[str, Any]], dict[str, Any] | None]] = {
            "Plugin.Activate": lambda _: {"Implements": ["NetworkDriver"]},
            "NetworkDriver.GetCapabilities": lambda _: {
                "Scope": "local",
                "ConnectivityScope": "global",
            },
            "NetworkDriver.CreateNetwork": self._create_network,
            "NetworkDriver.DeleteNetwork": lambda call: networks.remove_engine_network(
                call["NetworkID"]
            ),
            "NetworkDriver.CreateEndpoint": self._create_endpoint,
            "NetworkDriver.EndpointOperInfo": lambda _: {"Value": {}},
            "NetworkDriver.DeleteEndpoint": lambda call: networks.remove_endpoint(
                call["EndpointID"]
            ),
            "NetworkDriver.Join": self._join,
            "NetworkDriver.Leave": lambda call: networks.leave(call["EndpointID"]),
            "NetworkDriver.DiscoverNew": lambda _: {},
            "NetworkDriver.DiscoverDelete": lambda _: {},
            "NetworkDriver.ProgramExternalConnectivity": lambda _: networks.publish(),
            "NetworkDriver.RevokeExternalConnectivity": lambda _: {},
        }

    async def handle(self, request: Request) -> Response:
        """Handle one call; the engine shows the member ``Err`` of the response to the user."""
        if request.path == "/_ping":
            return Response(HTTPStatus.OK, b'"OK"')
        method = self._methods.get(request.path.removeprefix("/"))
        if method is None:
            return _respond(
                HTTPStatus.NOT_FOUND, {"Err": f"{DRIVER_NAME}: {request.path} is not supported"}
            )
        arguments = msgspec.json.decode(request.body) if request.body.strip() else {}
        loop = asyncio.get_running_loop()
        try:
            result = await loop.run_in_executor(self._thread, method, arguments)
        except Exception as error:  # noqa: BLE001 - reported to the engine and its user
            log.warning("network driver call failed", method=request.path, error=str(error))
            return _respond(HTTPStatus.INTERNAL_SERVER_ERROR, {"Err": f"{DRIVER_NAME}: {error}"})
        return _respond(HTTPStatus.OK, result or {})

    def _create_network(self, call: dict[str, Any]) -> None:
        options = (call.get("Options") or {}).get(GENERIC) or {}
        network_id = options.get(NETWORK_OPTION)
        if not network_id:
            raise InvalidArgument(
                f"option {NETWORK_OPTION} is missing: networks of this driver are created by"
                " the cluster; use `docker network create --driver overlay` on the cluster's socket"
            )
        self._networks.add_engine_network(call["NetworkID"], network_id)

    def _create_endpoint(self, call: dict[str, Any]) -> dict[str, Any]:
        options = call.get("Options") or {}
        given = call.get("Interface") or {}
        text = options.get(ADDRESS_OPTION) or given.get("Address")
        if not text:
            raise InvalidArgument(
                f"endpoint option {ADDRESS_OPTION} is missing: the cluster assigns addresses;"
                " connect containers through the cluster's socket"
            )
        interface = _interface(ipaddress.IPv4Interface, ADDRESS_OPTION, text)
        address = str(interface.ip)
        address6 = ""
        if text := options.get(ADDRESS6_OPTION):
            address6 = str(_interface(ipaddress.IPv6Interface, ADDRESS6_OPTION, text))
        self._networks.add_endpoint(
            call["EndpointID"],
            EngineEndpoint(
                engine_network=call["NetworkID"],
                network_id=self._networks.engine_network(call["NetworkID"]),
                address=address,
                address6=address6,
                is_dead_end=DEAD_END_OPTION in options,
                task_id=str(options.get(TASK_OPTION, "")),
                ingress_address=_address(ipaddress.IPv4Interface, INGRESS_OPTION, options),
                ingress_address6=_address(ipaddress.IPv6Interface, INGRESS6_OPTION, options),
                prefix=interface.network.prefixlen,
                mac=given.get("MacAddress") or "",
                interface=str(options.get(INTERFACE_OPTION) or ""),
                is_gateway=str(options.get(GATEWAY_OPTION, "")) == "1",
                ports=tuple(_port(entry) for entry in options.get(PORT_MAP) or ()),
            ),
        )
        # The response must not repeat what the engine has chosen.
        response = {}
        if not given.get("Address") and str(options.get(NO_IPV4_OPTION, "")) != "1":
            response["Address"] = str(interface)
        if address6:
            response["AddressIPv6"] = address6
        if not given.get("MacAddress"):
            response["MacAddress"] = task_mac(address)
        return {"Interface": response}

    def _join(self, call: dict[str, Any]) -> dict[str, Any]:
        sandbox = call.get("SandboxKey") or "-"
        name, inside, gateway = self._networks.join(call["EndpointID"], sandbox)
        response: dict[str, Any] = {"InterfaceName": {"SrcName": name, "DstPrefix": "eth"}}
        if inside:  # ignored by Docker Engine up to release 28 for remote drivers
            response["InterfaceName"]["DstName"] = inside
        if gateway:
            response["Gateway"] = gateway
        if (ipv6 := self._networks.ipv6_of(call["EndpointID"])) is not None:
            response["StaticRoutes"] = _routes(ipv6)
            endpoint = self._networks.state.endpoints[call["EndpointID"]]
            leads_nowhere = endpoint.ingress_address and not endpoint.ingress_address6
            if endpoint.is_gateway and not leads_nowhere:
                response["GatewayIPv6"] = ipv6.gateway
        return response


def _address(kind: type[_Interface], option: str, options: dict[str, Any]) -> str:
    """Return an optional address without its prefix length."""
    return str(_interface(kind, option, options[option]).ip) if options.get(option) else ""


def _interface(kind: type[_Interface], option: str, text: str) -> _Interface:
    try:
        return kind(text)
    except ValueError as error:
        example = "10.0.1.5/24" if kind is ipaddress.IPv4Interface else "fd00::5/64"
        raise InvalidArgument(f"{option}: {error}; expected an address like {example}") from None


def _routes(ipv6: Ipv6Subnet) -> list[dict[str, Any]]:
    """Return the routes that send all traffic for the subnet to the gateway.

    Each half of the subnet gets a route, which is more specific than the link's own route.
    """
    halves = ipaddress.IPv6Network(ipv6.subnet).subnets()
    return [
        {"Destination": f"{ipv6.gateway}/128", "RouteType": CONNECTED},
        *({"Destination": str(h), "RouteType": NEXT_HOP, "NextHop": ipv6.gateway} for h in halves),
    ]


def _port(entry: dict[str, Any]) -> EnginePort:
    return EnginePort(
        protocol=PROTOCOL_NAMES.get(entry.get("Proto", 0), ""),
        published_port=entry.get("HostPort") or 0,
        target_port=entry["Port"],
        host_ip=entry.get("HostIP") or "",
    )


def _respond(status: int, value: dict[str, Any]) -> Response:
    return Response(status, msgspec.json.encode(value), CONTENT_TYPE)
