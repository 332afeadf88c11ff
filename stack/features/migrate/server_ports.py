"""Reads the published ports of a server's containers and its rules, for `port_protection`."""

from collections.abc import Iterator, Sequence
from typing import Final

from stack.engine.payloads import Json
from stack.engine_api.user_chain import owners_rules
from stack.features.migrate.facts import Binding, PortProtection
from stack.hosts.host import Host
from stack.hosts.user_rules import read_listings

_ADDRESSES: Final = """
has ip || fail "it has no 'ip': install iproute2"
ip -o address show scope global | awk '{ sub("/.*", "", $4); print $2, $4 }'
"""
_GATEWAY_KEYS: Final = {"IPAddress": "Gateway", "GlobalIPv6Address": "IPv6Gateway"}


def read_protection(host: Host, containers: Sequence[Json]) -> PortProtection:
    """Read a server's rules, and the ports of some of its inspected containers."""
    bindings = {one["Id"]: tuple(_bindings_of(one)) for one in containers}
    if not any(bindings.values()):
        return PortProtection()
    listings = dict(zip((4, 6), read_listings(host), strict=True))
    listings = {version: text for version, text in listings.items() if owners_rules(text)}
    lines = host.run(_ADDRESSES).splitlines() if listings else []
    devices = {address: device for device, address in map(str.split, lines)}
    return PortProtection(bindings=bindings, listings=listings, devices=devices)


def _bindings_of(container: Json) -> Iterator[Binding]:
    settings = container["NetworkSettings"]
    gateways = {
        endpoint[key]: endpoint.get(gateway_key, "")
        for endpoint in (settings.get("Networks") or {}).values()
        for key, gateway_key in _GATEWAY_KEYS.items()
        if endpoint.get(key)
    }
    for name, bindings in (settings.get("Ports") or {}).items():
        target, _, protocol = name.partition("/")
        for one in bindings or ():
            yield Binding(one["HostIp"], int(one["HostPort"]), int(target), protocol, gateways)
