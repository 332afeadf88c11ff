"""Checks the structure of a compose file: unknown keys, types of values, missing keys.

The rules are those of the key table (`stack.compose.keys`). Tests compare them with the schema of
the Compose Specification, which `stack.check.specification` reads. The schema is not used here, as
a schema library takes longer than all the rest of loading, and does not know line numbers.
"""

import re
from collections.abc import Iterable
lazy from difflib import get_close_matches  # only for errors

from stack.compose.interpolation import Unfilled
from stack.compose.keys import ROOT, TEXT, Key
from stack.compose.odd_blanks import BLANKS, odd_blank
from stack.compose.own_keys import extension_problem, near_key, refuse_former_keys, usage
from stack.compose.tree import (
    DATE,
    RESET,
    Mapping,
    Mark,
    Node,
    Scalar,
    Sequence,
    fail,
    kind_of,
    to_plain,
)

UNKNOWN_KEY = "unknown key"
"""Begins the messages of `unknown_key`, by which ``stack check`` avoids saying one twice."""

_USUAL_TYPES = {
    "text": "string",
    "boolean": "boolean|string",
    "integer": "integer|string",
    "number": "number|string",
    "size": "number|string",
    "duration": "string",
    "mode": "number|string",
    "texts": "array",
    "words": "string|array",
    "text_map": "array|object",
    "option_map": "object",
    "map": "object",
    "list": "array",
    "any": "",
}
_TYPE_NAMES = {
    "string": "a string",
    "boolean": "a boolean",
    "integer": "an integer",
    "number": "a number",
    "array": "a list",
    "object": "a mapping",
    "null": "null",
}
_USUAL_CUTOFF = 0.6  # that of difflib
_TYPO_CUTOFF = 0.85  # so similar that no other guess is worth trying
_COLLECTION = r"(?:-|[A-Za-z_][\w.-]*(?P<sign>[:=]))(?P<next>[^ ])"
"""The beginning of a string that was meant as a list or a mapping."""
_PAIR = Key(value="text")  # NAME=VALUE
_NAME = Key(value="text", accepts="string|number|boolean|null")
_OPTION = Key(value="text", accepts="string|number")
_EMPTY_OPTION = Key(value="text", accepts="string|number|null")


def check_structure(node: Node, key: Key = ROOT, path: str = "") -> None:
    """Check one file, before short syntax is expanded and other files are merged.

    Raises:
        ComposeError: an unknown key, or a value of a wrong type.
    """
    if node.tag == RESET:
        return
    accepted = accepted_types(key)
    if isinstance(node.text, Unfilled) and ("string" in accepted or key.value == "boolean"):
        return
    if accepted and not _fits(node, accepted):
        raise fail(node.mark, path, _misfit(node, key, accepted))
    if isinstance(node, Scalar):
        if accepted and node.tag == DATE:
            raise fail(node.mark, path, f"{node.text} is read as a date: put it in quotes")
        _check_scalar(node, key, path)
    elif isinstance(node, Sequence):
        _check_items(node, key, path)
    else:
        _check_entries(node, key, path)


def accepted_types(key: Key) -> list[str]:
    """Return the JSON types that a value of this row may have; [] if it may have any."""
    return (key.accepts or _USUAL_TYPES[key.value]).replace("|", " ").split()


def check_required(node: Node, key: Key = ROOT, path: str = "") -> None:
    """Check the merged project for missing keys.

    Raises:
        ComposeError: a required key is missing.
    """
    if isinstance(node, Mapping):
        for name in key.required:
            if name not in node.entries:
                raise fail(node.mark, path, f"missing key '{name}'")
        if key.children is None and key.each is None:
            return
        for name, entry in node.entries.items():
            check_required(entry.value, key.child(name), f"{path}.{name}" if path else name)
    elif isinstance(node, Sequence) and key.items is not None:
        for index, item in enumerate(node.items):
            check_required(item, key.items, f"{path}[{index}]")


def unknown_key(name: str, known: Iterable[str], row: Key | None = None) -> str:
    """The message for an unknown key, with the known key that was probably meant.

    That may be one further down, as `deploy.replicas` for `replicas`, if `row` is given.
    """
    if name.endswith(BLANKS):
        return odd_blank(f"{UNKNOWN_KEY} {name!r}: it ends with", name[-1])
    if row is ROOT and " " in name:
        return "not a key, perhaps a title or a prompt: remove the line, or add #"
    near = _near_name(name, known, _TYPO_CUTOFF) or _place_below(name, row)
    if not near:
        if own := near_key(name):
            return f"{UNKNOWN_KEY} '{name}' (did you mean {usage(own)}?)"
        near = _near_name(name, known) or _place_below(name, row, _USUAL_CUTOFF)
    hint = f" (did you mean '{near}'?)" if near else ""
    return f"{UNKNOWN_KEY} '{name}'{hint}"


def _place_below(name: str, row: Key | None, cutoff: float = 1.0) -> str:
    """Return the path of a key with a similar name further down in the table; "" for none.

    The search goes down level by level. It gives up if several sections have the key on one level.
    """
    children = row.children if row is not None else None
    rows: list[tuple[Key, tuple[str, ...]]]  # each with its path from `row`
    rows = [(key, (first,)) for first, key in (children or {}).items()]
    while rows:
        below = [
            (key, (*path, last))
            for above, path in rows
            for last, key in (above.children or {}).items()
        ]
        meant = _near_name(name, dict.fromkeys(path[-1] for _, path in below), cutoff)
        found = [path for _, path in below if path[-1] == meant]
        if found:
            return ".".join(found[0]) if len({path[0] for path in found}) == 1 else ""
        rows = below
    return ""


def wrong_type(node: Node, types: Iterable[str]) -> str:
    """The message for a value that has none of the given JSON types."""
    types = tuple(types)
    problem = f"must be {one_of(_TYPE_NAMES[name] for name in types)}, not"
    meant = None
    if isinstance(node, Scalar) and not {"array", "object"}.isdisjoint(types):
        meant = re.match(_COLLECTION, node.text) if isinstance(node.value, str) else None
    if meant is None:
        return f"{problem} {_shown(node)}"
    sign = meant["sign"] or "-"  # the text is not shown: it may be a block of variables
    if meant["next"] in BLANKS:
        remedy = odd_blank(f"the {sign!r} is followed by", meant["next"])
    elif sign == "-" or (sign == ":" and "object" in types):
        remedy = f"put a space after the {sign!r}"
    else:
        remedy = "begin each line with '- '" if "array" in types else "write 'NAME: VALUE'"
    return f"{problem} a string: {remedy}"


def one_of(names: Iterable[str]) -> str:
    """Join alternatives for a message: "a, b or c"."""
    *first, last = names
    return f"{', '.join(first)} or {last}" if first else last


def _near_name(name: str, known: Iterable[str], cutoff: float = _USUAL_CUTOFF) -> str:
    return next(iter(get_close_matches(name, list(known), n=1, cutoff=cutoff)), "")


_TYPED = ("boolean", "integer", "number")


def _misfit(node: Node, key: Key, accepted: list[str]) -> str:
    names = [name for name in accepted if name != "null"]
    if key.value in _TYPED and len(names) > 1:
        names.remove("string")  # accepted for the sake of variables
    problem = wrong_type(node, names)
    if isinstance(node, Mapping) and key is _PAIR:
        return f"{problem}: write NAME=VALUE, in quotes if the value has a colon"
    if not isinstance(node, Scalar) or node.value is None:
        return problem
    if key.value == "duration":
        return f"missing unit in duration {node.text}: write it like 10s"
    return f"{problem}: put it in quotes" if "string" in names else problem


def _fits(node: Node, accepted: list[str]) -> bool:
    if not isinstance(node, Scalar):
        return ("array" if isinstance(node, Sequence) else "object") in accepted
    value = node.value
    if isinstance(value, str):
        return "string" in accepted
    if value is None:
        return "null" in accepted
    if isinstance(value, bool):
        return "boolean" in accepted
    if "number" in accepted:
        return True
    return "integer" in accepted and (isinstance(value, int) or value.is_integer())


def _check_scalar(node: Scalar, key: Key, path: str) -> None:
    value = node.value
    if isinstance(value, str):
        if key.choices and value not in key.choices:
            raise fail(node.mark, path, _invalid(value, one_of(key.choices), key.choices))
        if key.pattern and not re.search(key.pattern, value):
            raise fail(node.mark, path, _invalid(value, key.note, key.pattern.split("|")))
        if key.form == "gpus" and value != "all":
            problem = f"invalid value {value!r}: expected 'all' or a list of devices"
            raise fail(node.mark, path, problem)
    elif isinstance(value, int | float) and not isinstance(value, bool):
        if key.lowest is not None and value < key.lowest:
            raise fail(node.mark, path, f"{node.text} is below the minimum of {key.lowest}")
        if key.highest is not None and value > key.highest:
            raise fail(node.mark, path, f"{node.text} is above the maximum of {key.highest}")


def _invalid(value: str, expected: str, words: Iterable[str]) -> str:
    near = _near_name(value, (word for word in words if "(" not in word and "[" not in word))
    hint = f" (did you mean {near!r}?)" if near else ""
    return f"invalid value {value!r}: expected {expected}{hint}"


def _check_items(node: Sequence, key: Key, path: str) -> None:
    if (row := _item_row(key)) is not None:
        for index, item in enumerate(node.items):
            check_structure(item, row, f"{path}[{index}]")
    if key.unique in ("nothing", "text") and _must_differ(key):
        seen: dict[str, Mark] = {}
        for index, item in enumerate(node.items):
            text = repr(to_plain(item))
            if text in seen:
                problem = f"duplicate entry (first on line {seen[text].line})"
                raise fail(item.mark, f"{path}[{index}]", problem)
            seen[text] = item.mark


def _item_row(key: Key) -> Key | None:
    """The row of a list's items; None when they are not checked."""
    if key.items is not None:
        return key.items
    if key.form == "key_values":
        return _PAIR
    has_texts = key.value in ("texts", "words", "text_map") or key.form in ("names", "dependencies")
    return TEXT if has_texts else None


def _must_differ(key: Key) -> bool:
    return key.distinct or key.form in ("names", "dependencies", "hosts") or key.value == "text_map"


def _check_entries(node: Mapping, key: Key, path: str) -> None:
    row = _value_row(key)
    for name, entry in node.entries.items():
        below = f"{path}.{name}" if path else name
        if key.children is not None:
            if name in key.children:
                check_structure(entry.value, key.children[name], below)
            elif not (key.extensible and name.startswith("x-")):
                problem = unknown_key(name, key.children, key)
                if path.endswith(".x-stack") and near_key(name):
                    problem = "x-stack is read as a name here: indent it below a service or volume"
                raise fail(entry.key_mark, path, problem)
            elif problem := extension_problem(name, entry.value, key):
                raise fail(entry.key_mark, below, problem)
            elif name == "x-stack" and name in key.own:
                refuse_former_keys(entry.value, below)
        elif row is not None:
            if not name and (key.value == "text_map" or key.form == "hosts"):
                raise fail(entry.key_mark, path, "empty name")
            restricts_names = key.each is not None and bool(key.names)
            if restricts_names and (not name or name.strip(key.names)):
                if key.extensible and name.startswith("x-"):
                    continue
                problem = f"invalid name {name!r}: use letters, digits, '.', '_' and '-'"
                raise fail(entry.key_mark, path, problem)
            check_structure(entry.value, row, below)


def _value_row(key: Key) -> Key | None:
    """The row of the values in a mapping with free keys; None when they are not checked."""
    if key.each is not None:
        return key.each
    if key.form == "hosts":
        return Key(value="texts", accepts="string|array")
    if key.value == "text_map":
        return _NAME
    if key.value == "option_map":
        return _EMPTY_OPTION if key.nullable else _OPTION
    return None


_SHOWN = 60  # characters of a value in a message


def _shown(node: Node) -> str:
    if not isinstance(node, Scalar) or node.value is None:
        return kind_of(node)
    if isinstance(node.value, bool):
        return node.text
    text = node.text if len(node.text) <= _SHOWN else f"{node.text[:_SHOWN]}…"
    return repr(text) if isinstance(node.value, str) else f"{kind_of(node)} ({text})"
