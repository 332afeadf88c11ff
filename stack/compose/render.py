"""Renders a resolved project as plain values, like ``docker compose config`` prints it."""

import json
from typing import Any, NamedTuple
lazy import hashlib  # loads OpenSSL

from stack.compose.interpolation import Unfilled
from stack.compose.jobs import jobs_apart
from stack.compose.keys import ANY, ROOT, Key
from stack.compose.quantities import duration_text, size_bytes
from stack.compose.shell_words import split_words
from stack.compose.short_syntax import STARTED
from stack.compose.tree import Mapping, Node, Scalar, Sequence, fail, go_text, is_null, to_plain
from stack.engine_api.durations import duration_ns

Plain = Any

_SECTIONS = ("name", "services", "networks", "volumes", "secrets", "configs", "models", "jobs")


def render(root: Mapping, *, extensions: bool) -> dict[str, Plain]:
    """Render a resolved project.

    With `extensions`, ``x-`` keys stay everywhere, not only our own and those at the top level.

    Raises:
        ComposeError: a value has no canonical form, such as a duration without a unit.
    """
    root = jobs_apart(only_used(root))
    shown: dict[str, Plain] = {}
    printer = _Printer(extensions=extensions)
    for name in _SECTIONS:
        node = root.get(name)
        if node is None:
            continue
        value = printer.value(node, ROOT.child(name), name)
        if name == "services" or (value and value is not _NOTHING):
            shown[name] = {} if value is _NOTHING else value
    shown.setdefault("services", {})
    for service in services_and_jobs(shown).values():
        _list_pairs(service)
        _add_default_profile(service)
    if not extensions:
        _add_json_defaults(shown)
    for name, entry in root.entries.items():
        if name.startswith("x-"):
            shown[name] = to_plain(entry.value)
    return shown


def as_written(root: Mapping) -> Plain:
    """Render a project whose variables are not filled in.

    Raises:
        ComposeError: a name has a variable, and settings that only a mapping can hold.
    """
    shown = _written(jobs_apart(root), ROOT, "")
    for service in services_and_jobs(shown).values():
        _add_default_profile(service or {})
    return shown


def services_and_jobs(shown: dict[str, Plain]) -> dict[str, Plain]:
    """Return the entries of both sections of a rendered project, by name."""
    return {**shown.get("services", {}), **shown.get("jobs", {})}


def _written(node: Node, key: Key, path: str) -> Plain:
    if isinstance(node, Scalar):
        return str(node.value) if isinstance(node.value, str) else node.value
    if isinstance(node, Sequence):
        row = key.items or ANY
        items = node.items
        if key.unique == "path":  # the later one has won, and would lose within one file
            last_by_path = {item.text_at("path"): item for item in reversed(items)}
            items = tuple(reversed(last_by_path.values()))
        return [_written(item, row, f"{path}[{index}]") for index, item in enumerate(items)]
    shown = {
        name: _written(entry.value, key.child(name), f"{path}.{name}" if path else name)
        for name, entry in node.entries.items()
    }
    if not any(isinstance(name, Unfilled) for name in shown) and not _has_no_name(node, key):
        return shown
    # Variables are not filled in in keys, so this must be a list again.
    names = [str(name) if isinstance(name, Unfilled) else escaped(name) for name in shown]
    if key.form == "key_values":
        pairs = zip(names, shown.values(), strict=True)
        return [name if value is None else f"{name}={go_text(value)}" for name, value in pairs]
    if any(value not in (None, STARTED) for value in shown.values()):
        problem = "a name with a variable cannot be printed beside settings: interpolate it"
        raise fail(node.mark, path, problem)
    return names


def _has_no_name(node: Mapping, key: Key) -> bool:
    """Whether there is an entry ``=VALUE``, which only a list can hold."""
    return key.form == "key_values" and "" in node.entries


def _add_default_profile(service: dict[str, Plain]) -> None:
    """Add the profile "" to a service that has profiles, in place.

    That profile is enabled when none is named, so the service is not lost when the output is
    loaded.
    """
    if service.get("profiles") and "" not in service["profiles"]:
        service["profiles"].append("")


def _list_pairs(service: dict[str, Plain]) -> None:
    """Turn mappings into lists where docker-compose always prints lists."""
    if keys := service.get("build", {}).get("ssh"):
        service["build"]["ssh"] = [f"{k}={v}" if v else k for k, v in keys.items()]
    options = service.get("provider", {}).get("options", {})
    for name, value in options.items():
        values = value if isinstance(value, list) else [value]
        options[name] = [one if isinstance(one, str) else go_text(one) for one in values]


def service_hashes(shown: dict[str, Plain]) -> dict[str, str]:
    """The config hash of each service, without replicas and options of builds and pulls."""
    hashes: dict[str, str] = {}
    for name, service in shown["services"].items():
        kept = {key: value for key, value in service.items() if key not in _NOT_RUNNING}
        if "deploy" in kept:
            kept["deploy"] = {k: v for k, v in kept["deploy"].items() if k != "replicas"}
        text = json.dumps(kept, sort_keys=True)
        hashes[name] = hashlib.sha256(text.encode()).hexdigest()
    return hashes


_NOT_RUNNING = ("build", "depends_on", "develop", "profiles", "pull_policy", "scale")


def _add_json_defaults(shown: dict[str, Plain]) -> None:
    """Add the keys that JSON output always has."""
    for service in shown.get("services", {}).values():
        for name in ("command", "entrypoint"):
            service.setdefault(name, None)
        for rule in service.get("develop", {}).get("watch", ()):
            rule.setdefault("exec", {"command": None})
        if "deploy" in service:
            service["deploy"] = {"resources": {}, "placement": {}, **service["deploy"]}
    for network in shown.get("networks", {}).values():
        network.setdefault("ipam", {})


def escaped(value: Plain) -> Plain:
    """Double the dollar signs in values, but not in keys, so that they are not interpolated."""
    if isinstance(value, str):
        return value.replace("$", "$$")
    if isinstance(value, dict):
        return {name: escaped(item) for name, item in value.items()}
    if isinstance(value, list):
        return [escaped(item) for item in value]
    return value


def only_used(root: Mapping) -> Mapping:
    """Remove networks, volumes, configs, secrets and models that no service uses."""
    used: dict[str, set[str]] = {
        kind: set() for kind in ("networks", "volumes", "secrets", "configs", "models")
    }
    for entry in root.entries_at("services").values():
        service = entry.value
        used["configs"].add(service.below("credential_spec").text_at("config"))
        for container in (service, *service.items_at("pre_start")):
            for mount in container.items_at("volumes"):
                if mount.text_at("type") in ("volume", "cluster"):
                    used["volumes"].add(mount.text_at("source"))
            for kind in ("networks", "models"):
                used[kind].update(container.entries_at(kind))
            for kind in ("secrets", "configs"):
                used[kind].update(item.text_at("source") for item in container.items_at(kind))
        build = service.below("build")
        used["secrets"].update(item.text_at("source") for item in build.items_at("secrets"))
    for kind, names in used.items():
        if section := root.map_at(kind):
            root = root.with_values({kind: section.without(*(section.entries.keys() - names))})
    return root


_NOTHING = object()
"""Stands for a value that is not printed."""


class _Printer(NamedTuple):
    extensions: bool

    def value(self, node: Node, key: Key, path: str) -> Plain:
        """Render a value; `_NOTHING` if it is empty."""
        if is_null(node) and key.value != "words":
            return _NOTHING
        try:
            shown = self._shown(node, key, path)
        except ValueError as error:
            raise fail(node.mark, path, str(error)) from None
        if key.value == "duration" and shown == "0s" and not key.keep:
            return _NOTHING
        keeps = key.keep and (shown is not None or key.value == "words")
        return shown if shown or keeps else _NOTHING

    def _shown(self, node: Node, key: Key, path: str) -> Plain:
        kind = key.value
        if kind == "words":
            if isinstance(node, Scalar):
                return None if node.value is None else list(split_words(node.text))
            return [item.text for item in node.items] if isinstance(node, Sequence) else []
        if isinstance(node, Scalar):
            return _scalar(node, key)
        if isinstance(node, Mapping):
            if kind == "map":
                return self._map(node, key, path)
            if _has_no_name(node, key):
                pairs = node.entries.items()
                return [k if is_null(v.value) else f"{k}={v.value.text}" for k, v in pairs]
            if kind in ("text_map", "option_map"):
                empty = None if key.nullable and kind == "text_map" else ""
                return {
                    name: empty if is_null(entry.value) else entry.value.text
                    for name, entry in sorted(node.entries.items())
                }
        elif kind == "list":
            assert key.items is not None
            row = key.items
            items = [
                self.value(item, row, f"{path}[{index}]") for index, item in enumerate(node.items)
            ]
            return [item for item in items if item is not _NOTHING]
        elif kind == "texts":
            texts = [item.text for item in node.items]
            if key.form == "hosts":
                texts.sort(key=lambda text: text.partition("=")[0])
            return texts
        return to_plain(node)

    def _map(self, node: Mapping, key: Key, path: str) -> dict[str, Plain]:
        shown: dict[str, Plain] = {}
        for name, entry in node.entries.items():
            below = f"{path}.{name}"
            if name.startswith("x-") and (key.children is not None and name not in key.children):
                if self.extensions or name in key.own:
                    shown[name] = to_plain(entry.value)
                continue
            row = key.child(name)
            if name == "pull_refresh_after":
                continue  # docker-compose drops it
            if key.each is not None and key.children is None:
                value = self._each(entry.value, row, below)
            else:
                value = self.value(entry.value, row, below)
            if value is not _NOTHING:
                shown[name] = value
        return dict(sorted(shown.items()))

    def _each(self, node: Node, row: Key, path: str) -> Plain:
        """Render a value under a free key, where an empty value must be printed too."""
        value = self.value(node, row, path)
        if value is not _NOTHING:
            return value
        if isinstance(node, Scalar) and node.value is not None:
            return node.value  # a false, 0 or "" under a free key
        if row.value == "text":
            return ""
        return None if is_null(node) else {}


def _scalar(node: Scalar, key: Key) -> Plain:
    if isinstance(node.value, float) and not abs(node.value) < float("inf"):
        raise ValueError(f"invalid number {node.text}")
    match key.value:
        case "text":
            return node.text
        case "integer":
            return int(node.value) if isinstance(node.value, float) else node.value
        case "number":
            number = node.value
            return int(number) if isinstance(number, float) and number.is_integer() else number
        case "size":
            return _size(node, key)
        case "duration":
            return duration_text(duration_ns(node.text))
        case "mode":
            return f"0{node.value:o}" if isinstance(node.value, int) else node.text
        case _:
            return node.value


def _size(node: Scalar, key: Key) -> str:
    if isinstance(node.value, float):
        return ""
    size = int(node.text) if node.text == "-1" else node.value  # no limit
    size = size if isinstance(size, int) else size_bytes(node.text)
    return str(size) if size or key.keep else ""
