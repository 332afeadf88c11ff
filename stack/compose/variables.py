"""Fills in the variables and labels of services from the environment, env files and label files."""

from collections.abc import Callable, Iterator
from typing import Final

from stack.compose.budget import Budget
from stack.compose.env_file import decode_env_text, read_env_text, read_raw_env_text
from stack.compose.interpolation import Lookup
from stack.compose.tree import Entry, Mapping, Node, Notice, Scalar, Sequence, fail, is_null

_HOOKS: Final = ("pre_start", "post_start", "pre_stop")
"""Keys of a service that have lists of commands with an `environment` of their own."""

ReadFile = Callable[[str], bytes | None]
"""Returns a file's content, or None if there is no such file."""

Warn = Callable[[Notice], None]
"""Called with each warning."""


def fill_from_environment(root: Mapping, lookup: Lookup) -> Mapping:
    """Look up the names that ``environment`` and ``build.args`` have without a value."""

    def looked_up(names: Mapping) -> Mapping:
        return names.map_values(value)

    def value(name: str, node: Node) -> Node:
        found = lookup(name) if is_null(node) else None
        return node if found is None else Scalar(found, node.mark)

    def arguments(names: Mapping) -> Mapping:
        found = looked_up(names)
        return found.without(*(name for name in found.entries if is_null(found.get(name))))

    root = root.change_maps("services.*.build.args", arguments)
    for owner in ("", *(f".{key}.*" for key in _HOOKS)):
        root = root.change_maps(f"services.*{owner}.environment", looked_up)
    return root


def of_contents(root: Mapping) -> Iterator[str]:
    """Yield the variables that are the contents of secrets and configs."""
    for kind in ("secrets", "configs"):
        for entry in root.entries_at(kind).values():
            if name := entry.value.text_at("environment"):
                yield name


def check_encoding(node: Node, path: str) -> None:
    """Check for values that came from the environment, or a directory name, and are not UTF-8.

    Raises:
        ComposeError: neither YAML nor the API can hold the value.
    """
    for place, value in scalars(node, path):
        if not is_utf8(value.text):
            problem = "not valid UTF-8: check the variables and directory names in it"
            raise fail(value.mark, place, problem)


def scalars(node: Node, path: str) -> Iterator[tuple[str, Scalar]]:
    """Yield all single values of a tree, each with its path."""
    match node:
        case Scalar():
            yield path, node
        case Sequence():
            for index, item in enumerate(node.items):
                yield from scalars(item, f"{path}[{index}]")
        case Mapping():
            for key, entry in node.entries.items():
                yield from scalars(entry.value, f"{path}.{key}" if path else key)


def is_utf8(value: str) -> bool:
    """Whether a string from the operating system is valid UTF-8."""
    try:
        return value.isascii() or bool(value.encode())
    except UnicodeEncodeError:
        return False


def read_env_files(
    service: Mapping, path: str, lookup: Lookup, read: ReadFile, warn: Warn, *, budget: Budget
) -> Mapping:
    """Add the variables of a service's ``env_file`` to its ``environment``.

    Raises:
        ComposeError: a required file is missing, or a file is invalid.
    """
    entries: dict[str, Entry] = {}
    own = service.entries_at("environment")

    def outer(name: str) -> str | None:
        value = lookup(name)
        entry = own.get(name)
        return value if entry is None or value is not None else _given(entry.value)

    def earlier(name: str) -> str | None:
        entry = entries.get(name)
        return _given(entry.value) if entry else None

    for item in service.items_at("env_file"):
        file = item.text_at("path")
        content = read(file)
        if content is None:
            if item.text_at("required") == "false":
                continue
            raise fail(item.mark, f"{path}.env_file", f"file not found: {file}")
        text = decode_env_text(content)
        match item.text_at("format"):
            case "":
                found = read_env_text(text, file, outer, earlier, warn=warn)
            case "raw":
                found = read_raw_env_text(text, file, lookup)
            case other:
                problem = f"invalid format {other!r}: only 'raw' is supported"
                raise fail(item.mark, f"{path}.env_file", problem)
        budget.spend_on_variables(found, item.mark)
        for name, value in found.items():
            entries[name] = Entry(item.mark, Scalar(value, item.mark))
    service = service.without("env_file")
    if not entries:
        return service
    return service.with_values({"environment": Mapping({**entries, **own}, service.mark)})


def _given(node: Node) -> str | None:
    return node.text if isinstance(node, Scalar) and node.value is not None else None


def read_label_files(
    service: Mapping, path: str, lookup: Lookup, read: ReadFile, warn: Warn, *, budget: Budget
) -> Mapping:
    """Add the labels of a service's ``label_file`` to its ``labels``.

    Raises:
        ComposeError: a file is missing or invalid.
    """
    if "label_file" not in service.entries:
        return service
    labels: dict[str, Entry] = {}
    for item in service.items_at("label_file"):
        file = item.text
        content = read(file)
        if content is None:
            raise fail(item.mark, f"{path}.label_file", f"file not found: {file}")
        found = read_env_text(decode_env_text(content), file, lookup, warn=warn)
        budget.spend_on_variables(found, item.mark)
        labels |= {
            name: Entry(item.mark, Scalar(value, item.mark)) for name, value in found.items()
        }
    labels |= service.entries_at("labels")
    service = service.without("label_file")
    return service.with_values({"labels": Mapping(labels, service.mark)}) if labels else service
