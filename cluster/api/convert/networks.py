"""Converts networks to the API's JSON."""

from typing import Any

import msgspec

from cluster.allocator.address_allocator import AddressAllocator, with_prefix_length
from cluster.api.convert.objects import common_members, rfc3339
from cluster.engine.api_version import ApiVersion
from cluster.model.ids import NetworkId
from cluster.model.meta import Meta
from cluster.model.networks.encryption import vxlan_id
from cluster.model.networks.ipv6 import ipv6_subnet
from cluster.model.networks.network import Ipam, Network, NetworkSpec
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.spec_struct import kept
from cluster.store.state import ClusterState

DEFAULT_DRIVER = "overlay"
ENCRYPTION = "WireGuard"
_IPV4_SINCE = ApiVersion(1, 47)
_STATUS_SINCE = ApiVersion(1, 52)
VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list"


def network_json(network: Network, version: ApiVersion) -> dict[str, Any]:
    """Return a cluster network as that version shows it; the same in lists and alone."""
    spec = network.spec
    ipv6 = ipv6_subnet(network)
    shown: dict[str, Any] = {
        "Name": spec.name,
        "Id": network.id,
        "Created": rfc3339(network.meta.created_at),
        "Scope": "swarm",
        "Driver": spec.driver or DEFAULT_DRIVER,
        "EnableIPv6": ipv6 is not None,
        "IPAM": _ipam(network),
        "Internal": spec.internal,
        "Attachable": spec.attachable,
        "Ingress": spec.ingress,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": False,
        "Containers": None,
        "Options": _options(network) or None,
        "Labels": dict(spec.labels) if spec.labels else None,
    }
    if network.is_encrypted:
        shown["Encryption"] = ENCRYPTION  # not in Docker's API
    if spec.ipam is not None and spec.ipam.config:  # nor is this; IPAM also has allocated values
        shown["RequestedRanges"] = msgspec.to_builtins(spec.ipam.config)
    if version >= _IPV4_SINCE:
        shown["EnableIPv4"] = ipv6 is None or not ipv6.is_alone
    return shown


def status_json(network: Network, state: ClusterState, version: ApiVersion) -> dict[str, Any]:
    """Return the member with the numbers of used and free addresses, if that version has it."""
    if version < _STATUS_SINCE or network.allocation is None:
        return {}
    used, free = AddressAllocator(state, {}).counts(network)
    counts = {"IPsInUse": used, "DynamicIPsAvailable": free}
    subnets = dict.fromkeys(_subnets(network), counts)
    return {"Status": {"IPAM": {"Subnets": subnets}}}


def shown_addresses(network: Network, ipv4: str, named: str = "") -> list[str]:
    """Return the addresses of a network's member, IPv4 first, with prefix lengths.

    `ipv4` has a prefix length too. `named` is a fixed IPv6 address. Without one, the IPv6 address
    is derived from `ipv4`.
    """
    ipv6 = ipv6_subnet(network)
    if ipv6 is None:
        return [ipv4]
    address = ipv6.with_length(named or ipv6.address_of(ipv4.partition("/")[0]))
    return [address] if ipv6.is_alone else [ipv4, address]


def attachment_json(
    network: Network, attachment: NetworkAttachment, named: str = ""
) -> dict[str, Any]:
    """Return a task's attachment to a network as the API shows it inside the task."""
    addresses = shown_addresses(network, attachment.address, named)
    shown: dict[str, Any] = {
        "Network": {
            **common_members(network.id, network.meta),
            "Spec": _spec_inside_task(network.spec),
            "DriverState": {"Name": DEFAULT_DRIVER, "Options": _options(network)},
            "IPAMOptions": {"Driver": {"Name": "default"}, "Configs": _ipam(network)["Config"]},
        },
        "Addresses": addresses[:1],  # of several, Traefik takes the last and Prometheus each
    }
    if ":" in addresses[-1]:
        shown["IPv6Address"] = addresses[-1]
    return shown | kept(Aliases=list(attachment.aliases))


def virtual_ip_json(network: Network, ipv4: str) -> dict[str, Any]:
    """Return a service's virtual address in a network, one entry as for a task."""
    addresses = shown_addresses(network, with_prefix_length(network, ipv4))
    shown = {"NetworkID": network.id, "Addr": addresses[0]}
    return shown | {"IPv6Address": addresses[-1]} if ":" in addresses[-1] else shown


def predefined_network_json(name: str, driver: str, version: ApiVersion) -> dict[str, Any]:
    """Return one of the networks that every node has, as a service may name it.

    Its ID is its name, since the IDs that the engines assign differ from node to node.
    """
    spec = NetworkSpec(name=name, driver=driver)
    shown = network_json(Network(id=NetworkId(name), meta=Meta(), spec=spec), version)
    del shown["Created"]
    return shown


def _spec_inside_task(spec: NetworkSpec) -> dict[str, Any]:
    shown: dict[str, Any] = {
        "Name": spec.name,
        "Labels": dict(spec.labels or {}),
        "DriverConfiguration": kept(
            Name=spec.driver or DEFAULT_DRIVER, Options=dict(spec.options or {})
        ),
        "Scope": "swarm",
    }
    if spec.ipam is not None:
        configs = [msgspec.to_builtins(config) for config in spec.ipam.config]
        shown["IPAMOptions"] = kept(Driver={"Name": spec.ipam.driver or "default"}, Configs=configs)
    return shown | kept(Internal=spec.internal, Attachable=spec.attachable, Ingress=spec.ingress)


def _options(network: Network) -> dict[str, str]:
    """Return the driver's options, the network's number among them."""
    options = dict(network.spec.options or {})
    if network.allocation is not None:
        options[VNI_OPTION] = str(vxlan_id(network.allocation.vni))
    return options


def _subnets(network: Network) -> dict[str, str]:
    """Return the subnets in which members have addresses, with their gateways."""
    given = network.allocation
    ipv6 = ipv6_subnet(network)
    subnets = {given.subnet: given.gateway} if given and not (ipv6 and ipv6.is_alone) else {}
    return subnets | ({ipv6.subnet: ipv6.gateway} if ipv6 else {})


def _ipam(network: Network) -> dict[str, Any]:
    ipam = network.spec.ipam or Ipam()
    configs = [msgspec.to_builtins(config) for config in ipam.config]
    for subnet, gateway in reversed(_subnets(network).items()):
        # the allocated range, beside the user's other settings
        alike = (c for c in configs if (":" in c.get("Subnet", "")) == (":" in subnet))
        named: dict[str, Any] = next(alike, {})
        chosen = {**named, "Subnet": subnet, "Gateway": gateway}
        configs = [chosen, *(c for c in configs if c is not named)]
    return {
        "Driver": ipam.driver or "default",
        "Options": dict(ipam.options) if ipam.options else None,
        "Config": configs,
    }
