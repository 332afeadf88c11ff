"""Finds settings of networks, volumes and services that differ from the files and cannot change.

`stack_reader` reads the objects. Deployments and comparisons show the sentences as warnings.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from ipaddress import ip_network
from typing import Final

from stack.engine.payloads import Json, Network, Service
from stack.engine_api.backup_policy import without_policy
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


def other_networks(
    wanted: Iterable[Json], networks: Iterable[Network], is_stackd: Callable[[], bool]
) -> Iterator[str]:
    """Yield a sentence for each setting in which a network differs from the file."""
    present: dict[str, Json] = {network["Name"]: dict(network) for network in networks}
    for request in wanted:
        if (current := present.get(request["Name"])) is not None:
            for text in _network_differences(current, request):
                yield f"network {request['Name']} {text}: {_ANOTHER_NETWORK}"
            if _has_encryption_option(request) and not _is_encrypted(current, is_stackd):
                yield f"network {request['Name']} stays not encrypted: {_ANOTHER_NETWORK}"


def _is_encrypted(network: Json, is_stackd: Callable[[], bool]) -> bool:
    """Docker Swarm encrypts what has the option; earlier releases of stackd only stored it."""
    return bool(network.get("Encryption")) or (_has_encryption_option(network) and not is_stackd())


def _has_encryption_option(network: Json) -> bool:
    return _ENCRYPTION_OPTION in (network.get("Options") or {})


def _network_differences(has: Json, asks: Json) -> Iterator[str]:
    for member, word in _FLAGS.items():
        if bool(has.get(member)) != bool(asks.get(member)):
            yield f"stays {'' if has.get(member) else 'not '}{word}"
    is_alone = asks.get("EnableIPv4") is False
    if has.get("EnableIPv6") and asks.get("EnableIPv6") and has.get("EnableIPv4") is is_alone:
        yield f"stays {'' if is_alone else 'not '}for IPv4"
    for word, settings in (("option", _options), ("label", _labels)):
        if text := changed_values(settings(has), settings(asks)):
            yield f"keeps {word} {text}"
    if asks["Driver"] not in {"overlay", has.get("Driver")}:  # a cluster's bridge is an overlay
        yield f"keeps driver {has.get('Driver')!r} instead of {asks['Driver']!r}"
    present = (has.get("IPAM") or {}).get("Config") or [{}]
    for config in (asks.get("IPAM") or {}).get("Config") or ():
        same = next((one for one in present if _is_same_subnet(one, config)), None)
        ranges = _ranges(config)  # the server chooses what the file leaves out
        there = {key: one for key, one in _ranges(same or present[0]).items() if key in ranges}
        if same is not None and "subnet" in ranges:
            there["subnet"] = ranges["subnet"]
        if text := changed_values(there, ranges):
            yield f"keeps {text}"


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
        first, second = (ip_network(it.get("Subnet", ""), strict=False) for it in (one, other))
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
        for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ():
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
    labels = {key: text for key, text in _labels(volume).items() if key != FIRST_FILL_LABEL}
    has = VolumeSettings(volume["Driver"], _options(volume), without_policy(labels)).redacted()
    if "{{" in repr(mounts):  # each node fills templates in
        return
    if text := difference(has, mounts[0]):
        yield f"has {text}: {way_out(volume['Name'])}"
    is_own = has.labels.get(NAMESPACE_LABEL) == mounts[0].labels[NAMESPACE_LABEL]
    texts = [changed_values(_with_scratch(has.labels, one.labels), one.labels) for one in mounts]
    if is_own and all(texts):  # it has those of the mount that came first
        yield f"keeps label {texts[0]}: a volume keeps the labels that it was made with"


def _with_scratch(has: Mapping[str, str], asks: Mapping[str, str]) -> Mapping[str, str]:
    """Return a volume's labels with the one that counts on a mount as well."""
    return {**has, VOLUME_LABEL: asks[VOLUME_LABEL]} if VOLUME_LABEL in asks else has
