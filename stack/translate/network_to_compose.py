"""Translates a network of the Engine API, and a service's place in it, back to compose entries."""

from collections.abc import Iterable, Sequence
from typing import Final

from stack.engine.payloads import Json, Network
from stack.translate.file_values import user_labels
from stack.translate.json_members import filled, member_at
from stack.translate.service_to_compose import beyond_the_api

_NUMBER_OPTION: Final = "com.docker.network.driver.overlay.vxlanid"  # servers add it
_RANGE_KEYS: Final = {
    "Subnet": "subnet",
    "IPRange": "ip_range",
    "Gateway": "gateway",
    "AuxiliaryAddresses": "aux_addresses",
}


def network_entry(network: Network, specs: Iterable[Json]) -> Json:
    """Return a network's settings without its name and driver; `specs` may have joined it."""
    shown: Json = dict(network)
    options = shown.get("Options") or {}
    ranges = [
        filled({key: one.get(member) for member, key in _RANGE_KEYS.items()})
        for one in chosen_ranges(network, specs)
    ]
    entry = filled(
        {
            "driver_opts": {k: v for k, v in options.items() if not k.startswith(_NUMBER_OPTION)},
            "attachable": shown.get("Attachable"),
            "internal": shown.get("Internal"),
            "enable_ipv6": shown.get("EnableIPv6"),
            "ipam": filled({"config": ranges, "options": member_at(shown, "IPAM.Options")}),
            "labels": user_labels(shown.get("Labels")),
        }
    )
    if shown.get("EnableIPv4") is False:
        entry["enable_ipv4"] = False
    return entry


def chosen_ranges(network: Network, specs: Iterable[Json]) -> list[Json]:
    """Return those of a network's ``IPAM.Config`` that a user has chosen, or relies on.

    A subnet from the cluster's pool is left out, as it may be taken wherever the file is used.
    Docker Swarm does not tell which those are. Only a user gives one a range or reserved addresses.
    """
    shown: Json = dict(network)
    requested = [one for one in shown.get("RequestedRanges") or () if one.get("Subnet")]
    settings = (_settings_in(spec, network["Name"]) for spec in specs)
    keys = {key for one in settings for key in one}
    others = []
    for one in member_at(shown, "IPAM.Config") or ():
        subnet = one.get("Subnet", "")
        is_ipv6 = ":" in subnet
        if not subnet or any((":" in other["Subnet"]) == is_ipv6 for other in requested):
            continue
        has_fixed_address = ("ipv6_address" if is_ipv6 else "ipv4_address") in keys
        if has_fixed_address or one.get("IPRange") or one.get("AuxiliaryAddresses"):
            others.append(one)
    return [*requested, *others]


def membership_entry(spec: Json, network: str, attachment: Json, aliases: Sequence[str]) -> Json:
    """Return the entry of a service for a network that it has joined."""
    of_api = {"aliases": aliases, "driver_opts": attachment.get("DriverOpts")}
    return filled(_settings_in(spec, network) | of_api)


def _settings_in(spec: Json, network: str) -> Json:
    return dict(beyond_the_api(spec).get("networks", {}).get(network, {}))
