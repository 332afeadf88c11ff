"""Parses option values of ``stack service create`` and ``update`` to members of a service's spec.

Each function raises `ValueError` with the reason if the value is invalid.
"""

import csv
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from stack.compose.quantities import nano_cpus, size_bytes
from stack.compose.short_syntax import port_entries
from stack.engine.payloads import Json
from stack.engine_api.durations import option_ns
from stack.translate.json_members import filled
from stack.translate.mounts import RECURSIVE

Reader = Callable[[str], Any]

_SPREAD = "spread="
_PORT_FIELDS = ("target", "published", "protocol", "mode")
_MODE = 0o444
_MOST_OOM_SCORE = 1000  # the kernel's limit, in both directions


def whole(text: str) -> int:
    """A whole number from 0."""
    if not (text.isascii() and text.isdigit()):
        raise ValueError(f"{text!r} is not a whole number")
    return int(text)


def oom_score(text: str) -> int:
    """A whole number from -1000 to 1000."""
    number = whole(text.removeprefix("-"))
    if number > _MOST_OOM_SCORE:
        raise ValueError(f"{text!r} is not from -1000 to 1000")
    return -number if text.startswith("-") else number


def ratio(text: str) -> float:
    """A part of the whole, 0 to 1."""
    try:
        value = float(text)
    except ValueError:
        raise ValueError(f"{text!r} is not a number") from None
    if not 0 <= value <= 1:
        raise ValueError(f"{text!r} is not from 0 to 1")
    return value


def pair(text: str) -> tuple[str, str]:
    """KEY=VALUE; without a value it is empty."""
    key, _, value = text.partition("=")
    if not key:
        raise ValueError(f"{text!r} has no name before the '='")
    return key, value


def variable(text: str) -> str:
    """NAME=VALUE of the environment."""
    pair(text)
    return text


def preference(text: str) -> Json:
    """``spread=node.labels.zone``."""
    if not text.startswith(_SPREAD) or text == _SPREAD:
        raise ValueError(f"{text!r}: write spread=node.labels.NAME")
    return {"Spread": {"SpreadDescriptor": text.removeprefix(_SPREAD)}}


def ulimit(text: str) -> Json:
    """``nofile=1024`` or ``nofile=1024:2048``."""
    name, value = pair(text)
    soft, _, hard = value.partition(":")
    return {"Name": name, "Soft": whole(soft), "Hard": whole(hard or soft)}


def host_line(text: str) -> str:
    """``name:address`` as a line of a hosts file."""
    name, sign, address = text.partition(":")
    if not (sign and name and address):
        raise ValueError(f"{text!r}: write NAME:ADDRESS")
    return f"{address} {name}"


def generic_resource(text: str) -> Json:
    """``gpu=2``."""
    kind, value = pair(text)
    return {"DiscreteResourceSpec": {"Kind": kind, "Value": whole(value)}}


def port(text: str) -> list[Json]:
    """``8080:80``, ``8080-8081:80-81/udp`` or ``mode=host,published=8080,target=80``.

    A range before one port, ``8080-8081:80``, publishes that port several times.
    """
    if "=" in text:
        fields = _fields(text, _PORT_FIELDS)
        if not fields.get("target"):
            raise ValueError(f"{text!r} has no target=PORT")
        return [_port({"mode": "ingress", **fields})]
    entries = list(port_entries(text))
    if entries[0].get("host_ip"):
        raise ValueError(f"{text!r}: only a compose file can limit a port to an address")
    return [_port({**entry, "published": one}) for entry in entries for one in _published(entry)]


def _published(entry: Mapping[str, Any]) -> range:
    first, _, last = str(entry.get("published") or "0").partition("-")
    return range(whole(first), whole(last or first) + 1)


def _port(entry: Mapping[str, Any]) -> Json:
    return {
        "Protocol": str(entry.get("protocol") or "tcp"),
        "TargetPort": whole(str(entry["target"])),
        "PublishedPort": whole(str(entry.get("published") or 0)),
        "PublishMode": str(entry["mode"]),
    }


_MOUNT_FIELDS = (
    "type", "source", "src", "target", "dst", "destination", "readonly", "ro", "consistency",
    "bind-propagation", "bind-nonrecursive", "bind-recursive", "volume-nocopy", "volume-driver",
    "volume-subpath", "volume-label", "volume-opt", "tmpfs-size", "tmpfs-mode",
)  # fmt: skip
_PAIRS = ("volume-label", "volume-opt")
_RECURSIVE: Mapping[str, Json] = {"enabled": {}, **RECURSIVE}


def mount(text: str) -> Json:
    """``type=volume,source=data,target=/data,readonly``; labels and options may be repeated."""
    fields = _fields(text, _MOUNT_FIELDS)
    pairs = {name: dict(map(pair, _repeated(text, name))) for name in _PAIRS}
    target = fields.get("target") or fields.get("dst") or fields.get("destination")
    if not target:
        raise ValueError(f"{text!r} has no target=PATH")
    recursive = fields.get("bind-recursive") or "enabled"
    if recursive not in _RECURSIVE:
        raise ValueError(f"{text!r}: bind-recursive is one of {', '.join(_RECURSIVE)}")
    bind = {
        "Propagation": fields.get("bind-propagation"),
        "NonRecursive": _is_set(fields, "bind-nonrecursive"),
        **_RECURSIVE[recursive],
    }
    driver = {"Name": fields.get("volume-driver"), "Options": pairs["volume-opt"]}
    volume = {
        "NoCopy": _is_set(fields, "volume-nocopy"),
        "Subpath": fields.get("volume-subpath"),
        "Labels": pairs["volume-label"],
        "DriverConfig": filled(driver),
    }
    found = {
        "Source": fields.get("source") or fields.get("src"),
        "ReadOnly": _is_set(fields, "readonly") or _is_set(fields, "ro"),
        "Consistency": fields.get("consistency", "").lower(),
        "BindOptions": filled(bind),
        "VolumeOptions": filled(volume),
        "TmpfsOptions": _tmpfs_options(text, fields),
    }
    return {"Type": fields.get("type", "volume").lower(), "Target": target, **filled(found)}


def _tmpfs_options(text: str, fields: Mapping[str, str]) -> Json:
    found: Json = {}
    if size := fields.get("tmpfs-size"):
        found["SizeBytes"] = size_bytes(size)
    if "tmpfs-mode" in fields:
        found["Mode"] = _octal(text, fields["tmpfs-mode"])
    return found


def file_reference(text: str) -> Json:
    """A secret or config: ``name`` or ``source=name,target=file,uid=0,gid=0,mode=0444``.

    It has the members `name` and `File`; the kind and the object's ID are not known here.
    """
    known = ("source", "src", "target", "uid", "gid", "mode")
    fields = _fields(text, known) if "=" in text else {"source": text}
    name = fields.get("source") or fields.get("src")
    if not name:
        raise ValueError(f"{text!r} has no source=NAME")
    mode = _octal(text, fields["mode"]) if "mode" in fields else _MODE
    uid = fields.get("uid", "0")
    gid = fields.get("gid", "0")
    file = {"Name": fields.get("target", name), "UID": uid, "GID": gid, "Mode": mode}
    return {"name": name, "File": file}


def network(text: str) -> Json:
    """A network: ``name`` or ``name=front,alias=www,driver-opt=key=value``."""
    if "=" not in text:
        return {"Target": text}
    if not (target := _fields(text, ("name", "alias", "driver-opt")).get("name")):
        raise ValueError(f"{text!r} has no name=NETWORK")
    options = filled({"DriverOpts": dict(map(pair, _repeated(text, "driver-opt")))})
    return {"Target": target, "Aliases": _repeated(text, "alias"), **options}


duration = option_ns
size = size_bytes
cpus = nano_cpus


def _fields(text: str, names: Sequence[str]) -> dict[str, str]:
    found = {}
    for part in _split(text):
        key, _, value = part.partition("=")
        if key not in names:
            raise ValueError(f"{text!r}: {key!r} is not one of {', '.join(names)}")
        found[key] = value
    return found


def _repeated(text: str, name: str) -> list[str]:
    return [value for key, value in map(pair, _split(text)) if key == name]


def _octal(text: str, mode: str) -> int:
    if not re.fullmatch(r"0?[0-7]{1,4}", mode):
        raise ValueError(f"{text!r}: mode is written in at most four octal digits, as 0440")
    return int(mode, 8)


def _split(text: str) -> list[str]:
    try:
        return next(csv.reader([text]))
    except csv.Error:
        raise ValueError(f"{text!r}: write it in one line") from None


def _is_set(fields: Mapping[str, str], name: str) -> bool:
    return fields.get(name, "false") in ("", "true", "1")
