"""Warns of values that are lost by the way they are written, such as ``PW: !Secret1``.

Docker Compose loses them too, but without a warning. `stack.compose.resolve` passes each document
before variables are interpolated. No warning shows a value, as it may be secret.
"""

import re
from collections.abc import Container, Iterator

from stack.compose.keys import ROOT, Key
from stack.compose.tree import OVERRIDE, RESET, Mapping, Node, Notice, Scalar, Sequence

_CUT = "YAML drops a first word that begins with !, & or #: put the value in quotes"
_UNKNOWN_TAG = f"unknown tag, which has no effect: write {RESET} or {OVERRIDE}"
_NAME_AND_REST = re.compile(r"([\w.-]+)([:=\s])(.*)", re.DOTALL)


def lost_values(document: Mapping, variables: Container[str]) -> list[Notice]:
    """Return the warnings for a document; `variables` are the names of those that are set."""
    found: list[Notice] = []

    def visit(node: Node, key: Key, path: str) -> None:
        if isinstance(node, Scalar):
            if node.is_cut and node.value is not None:
                found.append(Notice(node.mark, f"{path}: {_CUT}"))
            return
        if node.tag == RESET:
            return
        if node.tag not in ("", OVERRIDE):
            found.append(Notice(node.mark, f"{path}: {_UNKNOWN_TAG}".removeprefix(": ")))
        if key.form == "key_values":
            found.extend(_without_values(node, path, variables))
        if isinstance(node, Sequence):
            for index, item in enumerate(node.items):
                visit(item, key.items or key.child(""), f"{path}[{index}]")
            return
        for name, entry in node.entries.items():
            is_foreign = name.startswith("x-") and key.each is None and key.form != "key_values"
            if not is_foreign:  # other tools have tags of their own
                visit(entry.value, key.child(name), f"{path}.{name}" if path else name)

    visit(document, ROOT, "")
    return found


def _without_values(
    node: Mapping | Sequence, path: str, variables: Container[str]
) -> Iterator[Notice]:
    """Yield a warning for each entry whose value is lost or has become part of its name.

    The latter happens with the wrong separator, as with ``NAME: value`` in a list of strings.
    """
    is_list = isinstance(node, Sequence)
    if isinstance(node, Sequence):
        written = [(item.text, item.mark) for item in node.items if isinstance(item, Scalar)]
    else:
        written = []
        for name, entry in node.entries.items():
            if isinstance(entry.value, Scalar) and entry.value.value is None:
                written.append((name, entry.key_mark))
                if entry.value.is_cut and name not in variables:
                    yield Notice(entry.key_mark, f"{path}.{name}: {_CUT}")
    for text, mark in written:
        if remedy := _remedy(text, path, variables, is_list=is_list):
            yield Notice(mark, f"{path}: the value is read as part of the name: write {remedy}")


def _remedy(text: str, path: str, variables: Container[str], *, is_list: bool) -> str:
    """Return how to write an item or key whose name seems to include its value; else ""."""
    name = text.partition("=")[0] if is_list else text
    has_value = name != text
    parts = _NAME_AND_REST.fullmatch(name)
    if parts is None or name in variables:
        return ""
    first, separator, rest = parts.groups()
    # Names of .NET's settings have colons, and those of labels may have anything.
    is_assignment = separator == "=" or (separator == ":" and rest.startswith((" ", "\t")))
    is_variable = path.endswith((".environment", ".args"))
    stays_unset = is_variable and not has_value and bool(rest.strip())
    if not (is_assignment or stays_unset or "://" in rest):
        return ""
    shown = first if separator in ":=" else "NAME"  # or it may be a word of a secret
    return f"{shown}=VALUE" if is_list else f"'{shown}: VALUE'"
