"""Warns about compose keys that a stack ignores, and rejects those it cannot ignore.

It also warns about names with blanks around them, as in ``labels: ["traefik.enable = true"]``, and
about networks that are meant to have no IPv4. It replaces or rejects network drivers that only work
on one host.

The key table (`stack.compose.keys`) says which keys are ignored or rejected. Unknown keys are found
earlier, by `stack.compose.structure`.
"""

from collections.abc import Callable, Iterator

from stack.compose.keys import ROOT, Key
from stack.compose.reader import Reader
from stack.compose.tree import Entry, Mapping, Node, Notice, Sequence, fail, is_null
from stack.engine_api.port_limits import ADDRESS_OPTION, BRIDGE_OPTION, PORT_OPTIONS


def check_keys(root: Mapping) -> list[Notice]:
    """Return a warning for each key of a resolved project that has no effect.

    Raises:
        ComposeError: a key that cannot be ignored without changing what the application does.
    """
    found = list(_check(root, ROOT, ""))
    for name, entry in root.entries_at("networks").items():
        if isinstance(entry.value, Mapping) and entry.value.text_at("external") != "true":
            found += _without_ipv6(entry.value, f"networks.{name}")
    return found


def _without_ipv6(network: Mapping, path: str) -> Iterator[Notice]:
    if network.text_at("enable_ipv6") == "true":
        return
    problem = "not applied: containers get IPv4 addresses, and no others; add enable_ipv6: true"
    if network.text_at("enable_ipv4") == "false":
        yield Notice(network.entries["enable_ipv4"].key_mark, f"{path}.enable_ipv4: {problem}")
    ranges = network.below("ipam").items_at("config")
    if ranges and all(":" in one.text_at("subnet") for one in ranges):
        yield Notice(ranges[0].mark, f"{path}.ipam.config[0].subnet: {problem}")


def _check(node: Node, key: Key, path: str) -> Iterator[Notice]:
    if isinstance(node, Sequence) and key.items is not None:
        for index, item in enumerate(node.items):
            yield from _check(item, key.items, f"{path}[{index}]")
    elif isinstance(node, Mapping):
        for name, entry in node.entries.items():
            below = f"{path}.{name}" if path else name
            if key.form == "key_values":
                if name != name.strip():
                    problem = f"blanks belong to the name {name!r}: write {name.strip()}=VALUE"
                    yield Notice(entry.key_mark, f"{path}: {problem}")
            elif key.children is not None:
                if name in key.children:
                    yield from _check_key(key.children[name], entry, below)
            elif key.each is not None:
                yield from _check(entry.value, key.each, below)


def _check_key(row: Key, entry: Entry, path: str) -> Iterator[Notice]:
    value = entry.value
    mark = entry.key_mark
    if row.status == "silent" or is_null(value):
        return
    if row.status == "rejected":
        raise fail(mark, path, f"not supported: {row.note}")
    if row.status == "ignored":
        note = f": {row.note}" if row.note else ""
        yield Notice(mark, f"{path}: not applied{note}", in_deploy=row.in_deploy)
        return
    if row.status == "stored":
        yield Notice(mark, f"{path}: stored with the service, but has no effect yet")
    yield from _check(value, row, path)


DEFAULT_DRIVERS = ("bridge", "default")
"""What Docker Compose takes without being told; in a cluster that is overlay."""

_ON_THE_LAN = "remove driver and driver_opts, and publish ports, or use network_mode: host"
_LOCAL_DRIVERS = {
    "macvlan": _ON_THE_LAN,
    "ipvlan": _ON_THE_LAN,
    "host": "give the services network_mode: host instead",
    "none": "give the services network_mode: none instead",
    "null": "give the services network_mode: none instead",
}

_INSTEAD = {
    "enable_icc": "the tasks of a cluster network reach each other; use several networks",
    "enable_ip_masquerade": "tasks reach other hosts unless their networks have internal: true",
}
_AS_IN_A_CLUSTER = {
    "enable_icc": "true",
    "enable_ip_masquerade": "true",
}.items()
"""Options of a bridge with the values that describe a cluster network too."""


def cluster_driver(network: Reader, warn: Callable[[Notice], None]) -> str:
    """Return the driver of a network, "" for the cluster's own; warn of options of a bridge.

    Raises:
        ComposeError: no network that spans nodes can do what the driver does.
    """
    driver = network.string("driver")
    if network.boolean("external"):
        return driver
    if driver in _LOCAL_DRIVERS:
        problem = f"a network with driver {driver} exists on one node only"
        raise network.fail("driver", f"{problem}: {_LOCAL_DRIVERS[driver]}")
    for name, entry in network.node.entries_at("driver_opts").items():
        if name.startswith(BRIDGE_OPTION) and name != ADDRESS_OPTION:
            option = name.removeprefix(BRIDGE_OPTION)
            why = _INSTEAD.get(option, "a cluster network has no bridge")
            effect = "applied only to published ports" if name in PORT_OPTIONS else "not applied"
            text = f"{network.path}.driver_opts.{name}: {effect}: {why}"
            is_same = option == "name" or (option, entry.value.text) in _AS_IN_A_CLUSTER
            warn(Notice(entry.key_mark, text, in_deploy=not is_same))
    return "" if driver in DEFAULT_DRIVERS else driver
