"""Tells the defaults in a top-level ``x-stack`` from a block that only defines YAML anchors.

`resolve` calls this for each document, since the merged tree no longer shows where an anchor was
defined. `volume_keys` reads the defaults.
"""

from collections.abc import Callable

from stack.compose.keys import ROOT
from stack.compose.own_keys import OTHER_WORDS, VOLUME_KEYS, meant_key, near_key
from stack.compose.tree import Entry, Mapping, Node, Notice, Scalar, fail


def looks_like_defaults(node: Node | None) -> bool:
    """Whether a value has keys for backups, and not what a user may list under "volumes"."""
    entries = node.entries if isinstance(node, Mapping) else {}
    scalars = (key for key, entry in entries.items() if isinstance(entry.value, Scalar))
    return any(near_key(key, VOLUME_KEYS) for key in scalars)


def without_anchor_holders(tree: Mapping, warn: Callable[[Notice], None]) -> Mapping:
    """Drop the top-level ``x-`` keys that resemble ours, but only define anchors.

    ``stack config`` prints no anchors, so in its output they would be refused, or take effect.

    Raises:
        ComposeError: the defaults are under a misspelt key.
    """
    for name, outer in list(tree.entries.items()):
        if not name.startswith("x-"):
            continue
        is_holder = bool(meant_key(name, outer.value, ROOT))
        defaults = _defaults_in(name, outer, warn)
        if defaults is not None and is_holder:
            tree = tree.with_values({name: Mapping({"volumes": defaults}, outer.value.mark)})
        elif is_holder:
            tree = tree.without(name)
        elif (
            name == "x-stack"
            and defaults is None
            and looks_like_defaults(outer.value.get("volumes"))
        ):
            tree = tree.change_maps(name, lambda keys: keys.without("volumes"))
    return tree


def _defaults_in(name: str, outer: Entry, warn: Callable[[Notice], None]) -> Entry | None:
    is_like_ours = near_key(name, ["x-stack"]) and name.removeprefix("x-") not in OTHER_WORDS
    if not is_like_ours or not isinstance(outer.value, Mapping):
        return None
    for key, entry in outer.value.entries.items():
        if not near_key(key, ["volumes"]) or not looks_like_defaults(entry.value):
            continue
        is_exact = (name, key) == ("x-stack", "volumes")
        inner = outer.value.entries_at(key).values()
        is_written_here = entry.value.mark.line >= entry.key_mark.line
        if not any(map(_defines_anchor, (outer, entry, *(inner if is_written_here else ())))):
            if not is_exact:
                problem = "has no effect: write x-stack: {volumes: {...}}"
                raise fail(entry.key_mark, f"{name}.{key}", problem)
            return entry
        if is_exact:
            text = "x-stack.volumes: defines an anchor, so it gives no defaults to other volumes"
            warn(Notice(entry.key_mark, text, harmless=True))
    return None


def _defines_anchor(entry: Entry) -> bool:
    """Whether a value begins with ``&name``; an alias has the place of its earlier anchor."""
    mark = entry.value.mark
    return mark.has_anchor and mark.line >= entry.key_mark.line
