"""Warns of values that are lost by the way they are written, such as ``PW: !Secret1``.

Compose reads them the same, without a word.  `stack.compose.resolve` passes each document before
variables are interpolated.  No warning has a value, as it may be secret.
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
    """Find names that have their value in them, as the sign is wrong, or whose value is gone."""
    is_list = isinstance(node, Sequence)
    if isinstance(node, Sequence):
        written = [(one.text, one.mark) for one in node.items if isinstance(one, Scalar)]
    else:
        written = []
        for name, entry in node.entries.items():
            if isinstance(entry.value, Scalar) and entry.value.value is None:
                written.append((name, entry.key_mark))
                if entry.value.is_cut and name not in variables:
                    yield Notice(entry.key_mark, f"{path}.{name}: {_CUT}")
    for text, mark in written:
        name, sign, _ = text.partition("=") if is_list else (text, "", "")
        parts = _NAME_AND_REST.fullmatch(name)
        if parts is None or name in variables:
            continue
        first, between, rest = parts.groups()
        # Names of .NET's settings have colons, and those of labels may have anything.
        is_plain = between == "=" or (between == ":" and rest.startswith((" ", "\t")))
        is_unset = not sign and bool(rest.strip()) and path.endswith((".environment", ".args"))
        if is_plain or is_unset or "://" in rest:
            shown = first if between in ":=" else "NAME"  # or it may be a word of a secret
            remedy = f"{shown}=VALUE" if is_list else f"'{shown}: VALUE'"
            yield Notice(mark, f"{path}: the value is read as part of the name: write {remedy}")
