"""Expands the short syntax of compose files: ``8080:80`` ports, ``data:/var/lib`` volumes.

Runs on each file after `stack.compose.structure` and before `stack.compose.merge`, so that all
later steps know the long syntax only.  Items whose variables are not filled in stay as they are.
"""

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from ipaddress import ip_address

from msgspec.structs import replace

from stack.compose.budget import check_port_count
from stack.compose.interpolation import Unfilled
from stack.compose.keys import ALL_GPUS, MAX_ITEMS, ROOT, Form, Key
from stack.compose.normalise import required_by_default
from stack.compose.tree import (
    RESET,
    Entry,
    Mapping,
    Node,
    Scalar,
    ScalarValue,
    Sequence,
    fail,
    is_null,
    placed,
)

Fields = dict[str, "ScalarValue | Fields"]
"""The long syntax of one item, as plain values."""

STARTED: Fields = {"condition": "service_started", "required": True}
"""A dependency that has only a name."""


def expand(root: Mapping) -> Mapping:
    """Return the tree with all short syntax expanded.

    Raises:
        ComposeError: invalid short syntax, or too many ports.
    """
    check_port_count(root)
    expanded = _expand(root, ROOT, "")
    assert isinstance(expanded, Mapping)
    return expanded


def _expand(node: Node, key: Key, path: str) -> Node:
    if node.tag == RESET:
        return node
    if key.form in _SCALARS and isinstance(node, Scalar) and node.value is not None:
        node = replace(placed(_SCALARS[key.form](node), node.mark), tag=node.tag)
    if (expand_form := _FORMS.get(key.form)) is not None:
        node = expand_form(node, path)
    if key.children is None and key.each is None and key.items is None:
        return node
    if isinstance(node, Mapping):
        node = node.map_values(
            lambda name, value: _expand(value, key.child(name), f"{path}.{name}" if path else name)
        )
        return _external_name(node, path) if "external" in node.entries else node
    row = key.items
    if isinstance(node, Sequence) and row is not None and key.value == "list":
        return node.map_list(lambda index, item: _expand(item, row, f"{path}[{index}]"))
    return node


_VARIABLES = (".environment", ".args")
"""Ends of the paths of mappings whose names are variables."""


def _key_values(node: Node, path: str) -> Node:
    if not isinstance(node, Sequence):
        return node
    entries: dict[str, Entry] = {}
    for item in node.items:
        if not isinstance(item, Scalar) or item.value is None:
            raise fail(item.mark, path, "must be a list of KEY=VALUE")
        name, sign, value = item.text.partition("=")
        if isinstance(item.value, Unfilled) and "$" in name:
            name = item.value  # where the name ends is not known
            sign = ""
        elif isinstance(item.value, Unfilled):
            value = Unfilled(value)
        elif name != name.rstrip() and path.endswith(_VARIABLES):
            problem = f"variable {name!r} ends with a blank: write {name.strip()}=VALUE"
            raise fail(item.mark, path, problem)
        if item.text:  # an empty item, as ${MORE:-} leaves it, is dropped
            entries[name] = Entry(item.mark, Scalar(value if sign else None, item.mark))
    return Mapping(entries, node.mark, node.tag)


def _names_with(node: Node, path: str, value: Fields) -> Node:
    """Turn a list of names into a mapping of the names to `value`."""
    if not isinstance(node, Sequence):
        return node
    entries: dict[str, Entry] = {}
    for item in node.items:
        if not isinstance(item, Scalar) or not isinstance(item.value, str):
            raise fail(item.mark, path, "must be a list of names")
        entries[item.value] = Entry(item.mark, placed(dict(value) or None, item.mark))
    return Mapping(entries, node.mark, node.tag)


def _addresses(node: Node, path: str) -> Node:  # noqa: ARG001 (all forms have one signature)
    if not isinstance(node, Sequence):
        return node
    kept = (item for item in node.items if not (isinstance(item, Scalar) and item.value == ""))
    return Sequence(tuple(kept), node.mark, node.tag)


def _each(
    parse: Callable[[str], Iterable[Fields]], *, splits: bool = False
) -> Callable[[Node, str], Node]:
    """Return a function that replaces each scalar of a list by the items from `parse`.

    `splits` says that `parse` takes the text apart. Then a text with unfilled variables is kept.
    """

    def expand_items(node: Node, path: str) -> Node:
        if not isinstance(node, Sequence):
            return node
        items: list[Node] = []
        for item in node.items:
            is_short = isinstance(item, Scalar) and item.value is not None
            if is_short and not (splits and isinstance(item.text, Unfilled)):
                try:
                    items.extend(placed(fields, item.mark) for fields in parse(item.text))
                except ValueError as error:
                    raise fail(item.mark, path, str(error)) from None
            else:
                items.append(item)
            if len(items) > MAX_ITEMS:
                raise fail(item.mark, path, f"more than {MAX_ITEMS} entries, with ranges expanded")
        return Sequence(tuple(items), node.mark, node.tag)

    return expand_items


def _env_files(node: Node, path: str) -> Node:
    return _each(lambda text: ({"path": text},))(node, path).change_maps("*", required_by_default)


def _mounts(node: Node, path: str) -> Node:
    def cleaned(mount: Mapping) -> Mapping:
        target = mount.text_at("target")
        is_clean = isinstance(target, Unfilled) or target == _clean(target)
        return mount if is_clean else mount.with_values({"target": _clean(target)})

    return _each(volume_entries, splits=True)(node, path).change_maps("*", cleaned)


def _hosts(node: Node, path: str) -> Node:
    pairs: list[tuple[str, str, Node]] = []
    texts: dict[str, Node] = {}
    if isinstance(node, Mapping):
        for name, entry in node.entries.items():
            value = entry.value
            addresses = value.items if isinstance(value, Sequence) else (value,)
            pairs += [(name, one.text, one) for one in addresses if isinstance(one, Scalar)]
    elif isinstance(node, Sequence):
        for item in node.items:
            text = item.text
            if isinstance(text, Unfilled):
                texts[text] = item
                continue
            name, sign, address = text.partition("=")
            if not sign:
                name, sign, address = text.partition(":")
            if not (name and sign):
                raise fail(item.mark, path, f"invalid host {text!r}: expected name:address")
            pairs += [(name, one, item) for one in address.split(",")]
    else:
        return node
    for name, address, item in pairs:
        if address.startswith("[") and address.endswith("]"):
            address = address[1:-1]  # noqa: PLW2901
        texts[f"{name}={address}"] = Scalar(f"{name}={address}", item.mark)
    return Sequence(tuple(texts.values()), node.mark, node.tag)


def _external_name(node: Mapping, path: str) -> Mapping:
    """Turn ``external: {name: X}``, an old spelling, into ``external: true`` and ``name: X``."""
    external = node.get("external")
    if not isinstance(external, Mapping):
        return node
    name = external.get("name")
    if is_null(name):
        return node.with_values({"external": True})
    if node.text_at("name") not in ("", external.text_at("name")):
        problem = "conflicts with 'name': remove one of them"
        raise fail(external.mark, f"{path}.external.name", problem)
    return node.with_values({"external": True, "name": name})


_RANGE = re.compile(r"[0-9]{1,9}(?:-[0-9]{1,9})?")
_ADDRESS = re.compile(r"\[[0-9A-Fa-f:.]+\]|[0-9A-Fa-f:.]*[0-9A-Fa-f:]")
_PROTOCOLS = ("tcp", "udp", "sctp")
_MAX_PORT = 65535


def port_entries(text: str) -> Iterator[Fields]:
    """Expand ``[[ip:]published:]target[/protocol]``; a range gives one item for each port.

    Raises:
        ValueError: invalid syntax.
    """
    ports, _, protocol = text.partition("/")
    front, _, target = ports.rpartition(":")
    address, _, published = front.rpartition(":")
    protocol = protocol.lower() or "tcp"
    if protocol not in _PROTOCOLS:
        raise ValueError(f"invalid port {text!r}: protocol must be tcp, udp or sctp")
    is_published_valid = not published or _RANGE.fullmatch(published)
    is_address_valid = not address or _ADDRESS.fullmatch(address)
    if not (_RANGE.fullmatch(target) and is_published_valid and is_address_valid):
        raise ValueError(f"invalid port {text!r}: expected [[ip:]published:]target[/protocol]")
    if address and not is_address(address.strip("[]")):
        raise ValueError(f"invalid port {text!r}: invalid IP address {address!r}")
    targets = _port_range(target, text)
    if not targets[0]:
        raise ValueError(f"invalid port {text!r}: the container port must not be 0")
    sources = _port_range(published, text) if published else None
    several_to_one = sources is not None and len(targets) == 1 and len(sources) > 1
    if sources is not None and not several_to_one and len(sources) != len(targets):
        raise ValueError(f"invalid port {text!r}: the ranges differ in length")
    for index, number in enumerate(targets):
        fields: Fields = {"mode": "ingress", "target": number, "protocol": protocol}
        if sources is not None:
            fields["published"] = published if several_to_one else str(sources[index])
        if address:
            fields["host_ip"] = address.strip("[]")
        yield fields


def is_address(text: str) -> bool:
    """Whether a string is an IP address."""
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


def _port_range(text: str, whole: str) -> range:
    first, _, last = text.partition("-")
    ports = range(int(first), int(last or first) + 1)
    if not ports or ports[-1] > _MAX_PORT:
        raise ValueError(f"invalid port {whole!r}: ports range from 0 to {_MAX_PORT}")
    return ports


_PROPAGATION = ("rprivate", "private", "rshared", "shared", "rslave", "slave")
_MOST_VOLUME_PARTS = 3  # source, target and options


def volume_entries(text: str) -> Iterator[Fields]:
    """Expand ``[source:]target[:options]``; a path as source makes a bind mount.

    A source is a path if it begins with a dot, a slash, ``~``, two backslashes or a drive letter.
    As in Docker's tools, one letter before a colon is always a drive, and unknown options are
    ignored.

    Raises:
        ValueError: invalid syntax.
    """
    if 0 < len(text) <= len("C:"):  # too short to have a source
        yield {"type": "volume", "target": _clean(text)}
        return
    parts = re.findall(r":((?:[^\W\d_]:)?[^:]*)", f":{text}")  # a drive keeps its colon
    if not all(parts) or len(parts) > _MOST_VOLUME_PARTS:
        raise ValueError(f"invalid volume {text!r}: expected [source:]target[:options]")
    if len(parts) == 1:
        yield {"type": "volume", "target": _clean(parts[0]), "volume": {}}
        return
    source, target, *options = parts
    fields: Fields = {"source": source, "target": _clean(target)}
    bind: Fields = {}
    volume: Fields = {}
    for option in options[0].split(",") if options else ():
        if option in ("ro", "rw"):
            fields["read_only"] = option == "ro"
        elif option == "nocopy":
            volume["nocopy"] = True
        elif option in _PROPAGATION:
            bind["propagation"] = option
        elif option in ("z", "Z"):
            bind["selinux"] = option
    if re.match(r"[./~]|\\\\|[^\W\d_]:", source):
        yield {"type": "bind", **fields, "bind": {**bind, "create_host_path": True}}
    else:
        yield {"type": "volume", **fields, "volume": volume, **({"bind": bind} if bind else {})}


def _clean(path: str) -> str:
    """Normalize a container path: no ``.``, no ``..``, no double slashes."""
    return path and posixpath.normpath(path).replace("//", "/")


def device_entries(text: str) -> Iterator[Fields]:
    """Expand ``source[:target[:permissions]]``, or the name of a CDI device, which has an ``=``.

    Raises:
        ValueError: invalid syntax.
    """
    source, *rest = text.split(":")
    if not source or len(rest) > 2:
        raise ValueError(f"invalid device {text!r}: expected source[:target[:permissions]]")
    target = rest[0] if rest and rest[0] else source
    yield {"source": source, "target": target, "permissions": rest[1] if rest[1:] else "rwm"}


_SCALARS: dict[Form, Callable[[Scalar], object]] = {
    "one_or_list": lambda scalar: [scalar],
    "addresses": lambda scalar: [scalar],
    "env_files": lambda scalar: [scalar],
    "test": lambda scalar: ["CMD-SHELL", scalar.text],
    "build": lambda scalar: {"context": scalar},
    "extends": lambda scalar: {"service": scalar},
    "gpus": lambda _all: [ALL_GPUS],
}
"""The long form of a single value, for keys that also accept a list or mapping."""

_FORMS: dict[Form, Callable[[Node, str], Node]] = {
    "addresses": _addresses,
    "key_values": _key_values,
    "names": partial(_names_with, value={}),
    "dependencies": partial(_names_with, value=STARTED),
    "ports": _each(port_entries, splits=True),
    "volumes": _mounts,
    "env_files": _env_files,
    "file_references": _each(lambda text: ({"source": text},)),
    "devices": _each(device_entries, splits=True),
    "hosts": _hosts,
    "includes": _each(lambda text: ({"path": text},)),
}
