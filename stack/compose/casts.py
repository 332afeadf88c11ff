"""Casts strings to the numbers, booleans and file modes that their keys expect.

Variables are always strings, and Compose accepts quoted numbers as well, so this runs on every file
right after `stack.compose.interpolation`.
"""

import re

from stack.compose.keys import Key
from stack.compose.tree import RESET, Mapping, Node, Scalar, ScalarValue, Sequence, fail

TRUE = ("true", "yes", "y", "on")
FALSE = ("false", "no", "n", "off")
_INTEGER = re.compile(r"[-+]?[0-9]{1,19}")
_FLOAT = re.compile(r"[-+]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][-+]?[0-9]+)?")
_SHOWN_CHARACTERS = 60  # of an invalid value, which may be of any length


def cast(node: Node, key: Key, path: str = "") -> Node:
    """Cast the strings of a tree to the types in the key table, `stack.compose.keys`.

    `key` is the table's row for `node`.

    Raises:
        ComposeError: a string is not valid for its type.
    """
    if isinstance(node, Mapping):
        if key.children is None and key.each is None:
            return node
        return node.map_values(
            lambda name, value: cast(value, key.child(name), f"{path}.{name}" if path else name)
        )
    if isinstance(node, Sequence):
        row = key.items
        if row is None:
            return node
        return node.map_list(lambda index, item: cast(item, row, f"{path}[{index}]"))
    change = _CASTS.get(key.value)
    if change is None and key.children and "integer" in key.accepts.split("|"):
        change = _integer  # ulimits: a number instead of a mapping
    text = node.value
    if change is None or type(text) is not str or node.tag == RESET or not _may_be_text(key):
        return node
    try:
        return Scalar(change(text), node.mark, node.tag)
    except ValueError as error:
        raise fail(node.mark, path, str(error)) from None


def _may_be_text(key: Key) -> bool:
    return key.value == "any" or key.accepts in ("", "boolean") or "string" in key.accepts


def _integer(text: str) -> ScalarValue:
    if not _INTEGER.fullmatch(text):
        raise ValueError(f"must be an integer, not {text[:_SHOWN_CHARACTERS]!r}")
    return int(text)


def _number(text: str) -> ScalarValue:
    if not _FLOAT.fullmatch(text):
        raise ValueError(f"must be a number, not {text!r}")
    return float(text)


def _boolean(text: str) -> ScalarValue:
    if text.lower() in TRUE + FALSE:
        return text.lower() in TRUE
    raise ValueError(f"must be a boolean, not {text!r}")


def _mode(text: str) -> ScalarValue:
    try:
        return int(text.removeprefix("0o"), 8)
    except ValueError:
        raise ValueError(f"invalid file mode {text!r}: write it like 0440") from None


_CASTS = {
    "integer": _integer,
    "number": _number,
    "boolean": _boolean,
    "mode": _mode,
}
