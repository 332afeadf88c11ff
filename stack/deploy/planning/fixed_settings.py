"""Finds settings of networks, volumes and services that differ from the files and cannot change.

`stack_reader` reads the objects. Deployments and comparisons show the sentences as warnings.
"""

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_network
from typing import Final

from stack.engine.payloads import Json, Network, Service, mounts_of
from stack.engine_api.backup_policy import without_policy
from stack.engine_api.port_limits import PORT_OPTIONS
from stack.engine_api.volume_archive import FIRST_FILL_LABEL
from stack.engine_api.volume_options import VolumeSettings, changed_values, difference, way_out
from stack.engine_api.well_known import NAMESPACE_LABEL, VOLUME_LABEL

_FLAGS: Final = {"Internal": "internal", "Attachable": "attachable", "EnableIPv6": "for IPv6"}
_RANGES: Final = {"Subnet": "subnet", "Gateway": "gateway", "IPRange": "ip_range"}
_NUMBER_OPTION: Final = "com.docker.network.driver.overlay.vxlanid_list"  # servers add it
_ENCRYPTION_OPTION: Final = "encrypted"  # a cluster may add it
_ANOTHER_NETWORK: Final = (
    "networks cannot be changed; give it another name, or remove the stack first"
)


def other_networks(wanted: Iterable[Json], networks: Iterable[Network]) -> Iterator[str]:
    """Yield a sentence for each setting in which a network differs from the file."""
    present: dict[str, Json] = {network["Name"]: dict(network) for network in networks}
    for request in wanted:
        if (current := present.get(request["Name"])) is not None:
            for text in _network_differences(current, request):
                yield f"network {request['Name']} {text}: {_ANOTHER_NETWORK}"
            # A stored network may have the option and no encryption.
            if _has_encryption_option(request) and not current.get("Encryption"):
                yield f"network {request['Name']} stays not encrypted: {_ANOTHER_NETWORK}"


def _has_encryption_option(network: Json) -> bool:
    return _ENCRYPTION_OPTION in (network.get("Options") or {})


def _network_differences(current: Json, wanted: Json) -> Iterator[str]:
    """Yield what an existing network keeps although the file asks for something else."""
    for member, word in _FLAGS.items():
        if bool(current.get(member)) != bool(wanted.get(member)):
            yield f"stays {word}" if current.get(member) else f"stays not {word}"
    if current.get("EnableIPv6") and wanted.get("EnableIPv6"):
        wants_ipv4 = wanted.get("EnableIPv4") is not False
        has_ipv4 = current.get("EnableIPv4")  # None if the server does not say
        if has_ipv4 is not None and has_ipv4 != wants_ipv4:
            yield "stays for IPv4" if has_ipv4 else "stays not for IPv4"
    if text := changed_values(_fixed_options(current), _fixed_options(wanted)):
        yield f"keeps option {text}"
    if text := changed_values(_labels(current), _labels(wanted)):
        yield f"keeps label {text}"
    if wanted["Driver"] not in {
        "overlay",
        current.get("Driver"),
    }:  # a cluster's bridge is an overlay
        yield f"keeps driver {current.get('Driver')!r} instead of {wanted['Driver']!r}"
    current_pools = (current.get("IPAM") or {}).get("Config") or [{}]
    for wanted_pool in (wanted.get("IPAM") or {}).get("Config") or ():
        if text := _pool_difference(current_pools, wanted_pool):
            yield f"keeps {text}"


def _pool_difference(current_pools: list[Json], wanted_pool: Json) -> str:
    """Compare an address pool of the file with the one of the same subnet, or else the first."""
    same_pool = next((pool for pool in current_pools if _is_same_subnet(pool, wanted_pool)), None)
    wanted = _ranges(wanted_pool)
    all_current = _ranges(same_pool or current_pools[0])
    # The server chooses what the file leaves out, so that is no difference.
    current = {key: value for key, value in all_current.items() if key in wanted}
    if same_pool is not None and "subnet" in wanted:
        current["subnet"] = wanted["subnet"]  # it may be spelled differently
    return changed_values(current, wanted)


def _fixed_options(network: Json) -> Mapping[str, str]:
    """Return the options without those that follow the file through `declared_networks`."""
    return {name: value for name, value in _options(network).items() if name not in PORT_OPTIONS}


def _options(network: Json) -> Mapping[str, str]:
    options = network.get("Options") or {}
    added = {_NUMBER_OPTION, _ENCRYPTION_OPTION}
    return {name: value for name, value in options.items() if name not in added}


def _labels(item: Json) -> Mapping[str, str]:
    return item.get("Labels") or {}


def _ranges(config: Json) -> dict[str, str]:
    found = {word: config[member] for member, word in _RANGES.items() if config.get(member)}
    others = config.get("AuxiliaryAddresses") or {}
    return found | {f"aux_addresses.{name}": address for name, address in others.items()}


def _is_same_subnet(one: Json, other: Json) -> bool:
    """Whether two ranges are the same network, however they are written."""
    try:
        first = ip_network(one.get("Subnet", ""), strict=False)
        second = ip_network(other.get("Subnet", ""), strict=False)
    except ValueError:
        return False
    return first == second


def other_modes(wanted: Iterable[Json], services: Iterable[Service]) -> Iterator[str]:
    """Yield a sentence for each service that has another mode than in the file."""
    present = {one["Spec"]["Name"]: _mode(one["Spec"]) for one in services}
    for spec in wanted:
        name = spec["Name"]
        mode = _mode(spec)
        if present.get(name, mode) != mode:
            yield (
                f"service {name} is {present[name]} and cannot become {mode}: give it another "
                f"name, or remove it first: 'stack service rm {name}'"
            )


def _mode(spec: Json) -> str:
    modes = (name for name, value in (spec.get("Mode") or {}).items() if value is not None)
    return next(modes, "Replicated").replace("Job", "-job").lower()


def volume_mounts(services: Iterable[Json]) -> Iterator[Json]:
    """Yield the mounts of the volumes that a stack makes."""
    for spec in services:
        for mount in mounts_of(spec):
            if NAMESPACE_LABEL in _labels(mount.get("VolumeOptions") or {}):
                yield mount


def other_volumes(services: Iterable[Json], volumes: Iterable[Json]) -> Iterator[str]:
    """Yield a sentence for each volume that differs from the file, with the nodes where it does."""
    asked: dict[str, list[VolumeSettings]] = {}
    for mount in volume_mounts(services):
        options = mount["VolumeOptions"]
        driver = options.get("DriverConfig") or {}
        labels = without_policy(_labels(options))
        settings = VolumeSettings(driver.get("Name", ""), _options(driver), labels)
        asked.setdefault(mount["Source"], []).append(settings.redacted())
    nodes: dict[tuple[str, str], list[str]] = {}
    for volume in volumes:
        if "Driver" in volume and volume["Name"] in asked:  # a missing one has no driver
            for text in _volume_differences(volume, asked[volume["Name"]]):
                nodes.setdefault((volume["Name"], text), []).append(volume["Node"])
    for (name, text), names in nodes.items():
        yield f"volume {name} on {', '.join(names)} {text}"


def _volume_differences(volume: Json, mounts: list[VolumeSettings]) -> Iterator[str]:
    """Yield how a volume on one node differs from what the services that mount it ask for."""
    labels = {key: text for key, text in _labels(volume).items() if key != FIRST_FILL_LABEL}
    current = VolumeSettings(volume["Driver"], _options(volume), without_policy(labels)).redacted()
    if "{{" in repr(mounts):  # each node fills templates in
        return
    if text := difference(current, mounts[0]):
        yield f"has {text}: {way_out(volume['Name'])}"
    is_own = current.labels.get(NAMESPACE_LABEL) == mounts[0].labels[NAMESPACE_LABEL]
    texts = [
        changed_values(_with_volume_label(current.labels, mount.labels), mount.labels)
        for mount in mounts
    ]
    if is_own and all(texts):  # it has the labels of whichever mount created it
        yield f"keeps label {texts[0]}: a volume keeps the labels that it was made with"


def _with_volume_label(current: Mapping[str, str], wanted: Mapping[str, str]) -> Mapping[str, str]:
    """Return a volume's labels with the mount's `VOLUME_LABEL`.

    That label takes effect on an existing volume too, so it is no difference to warn of.
    """
    return {**current, VOLUME_LABEL: wanted[VOLUME_LABEL]} if VOLUME_LABEL in wanted else current
