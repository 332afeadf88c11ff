"""Converts networks to the API's JSON."""

from __future__ import annotations

from typing import Any

import msgspec

from cluster.allocator.address_allocator import AddressAllocator
from cluster.api.convert.objects import common_members, rfc3339
from cluster.engine.api_version import ApiVersion
from cluster.model.encryption import vxlan_id
from cluster.model.endpoint import NetworkAttachment
from cluster.model.ids import NetworkId
from cluster.model.meta import Meta
from cluster.model.network import Network, NetworkSpec
from cluster.store.state import ClusterState

DEFAULT_DRIVER = "overlay"
ENCRYPTION = "WireGuard"
_IPV4_SINCE = ApiVersion(1, 47)
_STATUS_SINCE = ApiVersion(1, 52)
VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list"


def network_json(network: Network, version: ApiVersion) -> dict[str, Any]:
    """Return a cluster network as that version shows it; the same in lists and alone."""
    spec = network.spec
    shown: dict[str, Any] = {
        "Name": spec.name,
        "Id": network.id,
        "Created": rfc3339(network.meta.created_at),
        "Scope": "swarm",
        "Driver": spec.driver or DEFAULT_DRIVER,
        "EnableIPv6": spec.enable_ipv6,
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
    if version >= _IPV4_SINCE:
        shown["EnableIPv4"] = True  # as in every network
    return shown


def status_json(network: Network, state: ClusterState, version: ApiVersion) -> dict[str, Any]:
    """Return the member with the numbers of used and free addresses, if that version has it."""
    if version < _STATUS_SINCE or network.allocation is None:
        return {}
    used, free = AddressAllocator(state, {}).counts(network)
    counts = {"IPsInUse": used, "DynamicIPsAvailable": free}
    return {"Status": {"IPAM": {"Subnets": {network.allocation.subnet: counts}}}}


def attachment_json(network: Network, attachment: NetworkAttachment) -> dict[str, Any]:
    """Return a task's place in a network as the API shows it inside the task."""
    shown: dict[str, Any] = {
        "Network": {
            **common_members(network.id, network.meta),
            "Spec": _spec_inside_task(network.spec),
            "DriverState": {"Name": DEFAULT_DRIVER, "Options": _options(network)},
            "IPAMOptions": {"Driver": {"Name": "default"}, "Configs": _ipam(network)["Config"]},
        },
        "Addresses": [attachment.address],
    }
    if attachment.aliases:
        shown["Aliases"] = list(attachment.aliases)
    return shown


def predefined_network_json(name: str, driver: str, version: ApiVersion) -> dict[str, Any]:
    """Return one of the networks that every node has, as a service may name it.

    Its ID is its name, since the IDs that the engines assign differ from node to node.
    """
    spec = NetworkSpec(name=name, driver=driver)
    shown = network_json(Network(id=NetworkId(name), meta=Meta(), spec=spec), version)
    del shown["Created"]
    return shown


def _spec_inside_task(spec: NetworkSpec) -> dict[str, Any]:
    driver: dict[str, Any] = {"Name": spec.driver or DEFAULT_DRIVER}
    if spec.options:
        driver["Options"] = dict(spec.options)
    shown: dict[str, Any] = {
        "Name": spec.name,
        "Labels": dict(spec.labels or {}),
        "DriverConfiguration": driver,
        "Scope": "swarm",
    }
    if spec.ipam is not None:
        shown["IPAMOptions"] = {"Driver": {"Name": spec.ipam.driver or "default"}}
        if spec.ipam.config:
            configs = [msgspec.to_builtins(config) for config in spec.ipam.config]
            shown["IPAMOptions"]["Configs"] = configs
    flags = {"Internal": spec.internal, "Attachable": spec.attachable, "Ingress": spec.ingress}
    return shown | {name: True for name, is_set in flags.items() if is_set}


def _options(network: Network) -> dict[str, str]:
    """Return the driver's options, the network's number among them."""
    options = dict(network.spec.options or {})
    if network.allocation is not None:
        options[VNI_OPTION] = str(vxlan_id(network.allocation.vni))
    return options


def _ipam(network: Network) -> dict[str, Any]:
    ipam, given = network.spec.ipam, network.allocation
    configs = [msgspec.to_builtins(config) for config in ipam.config] if ipam else []
    if given is not None:
        # the allocated IPv4 range, beside the user's other settings
        chosen = {"Subnet": given.subnet, "Gateway": given.gateway}
        named: dict[str, Any] = next((c for c in configs if ":" not in c.get("Subnet", "")), {})
        configs = [{**named, **chosen}, *(c for c in configs if c is not named)]
    if ipam is None:
        return {"Driver": "default", "Options": None, "Config": configs}
    return {
        "Driver": ipam.driver or "default",
        "Options": dict(ipam.options) if ipam.options else None,
        "Config": configs,
    }
