"""Says how the networks of a service limit its published ports, as they do under Compose.

Docker Engine publishes a container's ports through one of its networks, the *gateway network*,
and that network's options apply to them. An internal network is never the gateway network.
`cluster.commands.limited_ports` applies the limit, and ``stack check`` predicts it.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

import msgspec

from stack.engine_api.extensions import EVERY_ADDRESS
from stack.engine_api.well_known import DECLARED_NETWORKS_LABEL

BRIDGE_OPTION: Final = "com.docker.network.bridge."
ADDRESS_OPTION: Final = f"{BRIDGE_OPTION}host_binding_ipv4"
"""The address of the ports that name none. Despite its name it may be one of IPv6."""

_ROUTED_OPTIONS: Final = {
    "0.0.0.0": f"{BRIDGE_OPTION}gateway_mode_ipv4",  # noqa: S104 - stands for the IP version
    "::": f"{BRIDGE_OPTION}gateway_mode_ipv6",
}
"""With the value "routed", the host's addresses of that IP version get no ports."""

_NO_GATEWAY_OPTION: Final = f"{BRIDGE_OPTION}inhibit_ipv4"
"""If it is true, the host has no address in the network, and so no way to the containers."""

_TRUE: Final = ("1", "t", "true")

PORT_OPTIONS: Final = frozenset({ADDRESS_OPTION, _NO_GATEWAY_OPTION, *_ROUTED_OPTIONS.values()})
"""The options of a network that limit ports."""


class PortPolicy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The settings of a network that limit ports; `options` has only `PORT_OPTIONS`."""

    internal: bool = False
    options: Mapping[str, str] = {}


class Membership(NamedTuple):
    """A network of a service, with what decides whether it is the gateway network."""

    name: str
    policy: PortPolicy
    gw_priority: int = 0
    has_ipv6: bool = False


class PortLimit(NamedTuple):
    """What networks leave of a service's ports; `reason` names the setting that causes it."""

    reason: str
    default_address: str = ""  # of the ports that name none; "" for all
    open_versions: tuple[str, ...] = EVERY_ADDRESS  # the IP versions, by their wildcards

    def addresses(self, named: tuple[str, ...]) -> tuple[str, ...] | None:
        """Return the addresses of a port that names these: () for all, None if it is closed."""
        if not named and self.default_address:
            named = (self.default_address,)
        if self.open_versions == EVERY_ADDRESS:
            return named
        wanted = named or EVERY_ADDRESS
        return tuple(one for one in wanted if _wildcard_of(one) in self.open_versions) or None


def port_policy(options: Mapping[str, str] | None, *, is_internal: bool) -> PortPolicy:
    """Return the policy of a network with these driver options."""
    kept = {name: value for name, value in sorted((options or {}).items()) if name in PORT_OPTIONS}
    return PortPolicy(internal=is_internal, options=kept)


def port_limit(networks: Collection[Membership]) -> PortLimit | None:
    """Return the limit on the ports of a service in these networks, None if there is none."""
    if not networks:
        return None
    outward = [one for one in networks if not one.policy.internal]
    if not outward:
        return PortLimit("all its networks are internal", open_versions=())
    gateway = min(outward, key=lambda one: (-one.gw_priority, not one.has_ipv6, one.name))
    options = gateway.policy.options
    settings = (f"{name.removeprefix(BRIDGE_OPTION)}: {value}" for name, value in options.items())
    reason = f"network {gateway.name} has {', '.join(settings)}"
    ipv4_wildcard, _ = EVERY_ADDRESS
    address = bound_address(options.get(ADDRESS_OPTION, ipv4_wildcard))
    # A network that was stored with an invalid address must not open its ports on all of them.
    if address is None or options.get(_NO_GATEWAY_OPTION, "").lower() in _TRUE:
        return PortLimit(reason, open_versions=())
    if address == ipv4_wildcard:  # the engine's default, which includes IPv6
        address = ""
    versions = tuple(one for one in EVERY_ADDRESS if options.get(_ROUTED_OPTIONS[one]) != "routed")
    if not address and versions == EVERY_ADDRESS:
        return None
    return PortLimit(reason, address, versions)


def bound_address(text: str) -> str | None:
    """Return the address that a value of `ADDRESS_OPTION` means, None if the engine refuses it."""
    import ipaddress  # `stack` starts faster without it

    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return None
    if isinstance(address, ipaddress.IPv4Address):
        return str(address)
    return None if address.scope_id else str(address.ipv4_mapped or address)


def declared_policies(labels: Mapping[str, str]) -> Mapping[str, PortPolicy]:
    """Return the policies in a service's `DECLARED_NETWORKS_LABEL`; {} if that is invalid."""
    try:
        text = labels.get(DECLARED_NETWORKS_LABEL, "{}")
        return msgspec.json.decode(text, type=dict[str, PortPolicy])
    except msgspec.DecodeError, RecursionError:
        return {}


def _wildcard_of(address: str) -> str:
    ipv4_wildcard, ipv6_wildcard = EVERY_ADDRESS
    return ipv6_wildcard if ":" in address else ipv4_wildcard
