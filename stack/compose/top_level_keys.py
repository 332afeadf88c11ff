"""Tells the defaults in a top-level ``x-stack`` from a block that is the user's own.

`resolve` calls this for each document, since the merged tree no longer shows where an anchor was
defined. `volume_keys` reads the defaults.
"""

import re
from collections.abc import Callable, Iterator
from typing import Final

from stack.compose.keys import ROOT
from stack.compose.own_keys import (
    DEFAULT_KEYS,
    OTHER_WORDS,
    POLICY_KEYS,
    RENAMED_KEYS,
    SERVICE_KEYS,
    VOLUME_KEYS,
    meant_key,
    near_key,
    refuse_former_keys,
    renaming_of,
    usage,
)
from stack.compose.tree import Entry, Mapping, Mark, Node, Notice, Scalar, Sequence, fail, is_null

_KEYS_OF_VOLUMES: Final = frozenset({*VOLUME_KEYS, *RENAMED_KEYS})


def looks_like_defaults(node: Node | None) -> bool:
    """Whether a value has keys for backups, and not what a user may list under "volumes"."""
    entries = node.entries if isinstance(node, Mapping) else {}
    scalars = (key for key, entry in entries.items() if isinstance(entry.value, Scalar))
    return any(near_key(key, VOLUME_KEYS) for key in scalars)


def default_members(root: Mapping) -> frozenset[str]:
    """Return the members of a backup policy for which the stack's block has a key."""
    block = root.below("x-stack").below("volumes")
    return frozenset(member for key, member in POLICY_KEYS.items() if block.text_at(key))


def gives_way_to_defaults(base: Node, override: Node, path: str) -> bool:
    """Whether an earlier file has a value of the user's own where a later one has the defaults."""
    if path == "x-stack":
        return not isinstance(base, Mapping) and looks_like_defaults(override.get("volumes"))
    is_block = path == "x-stack.volumes"
    return is_block and looks_like_defaults(override) and not looks_like_defaults(base)


def without_anchor_holders(tree: Mapping, warn: Callable[[Notice], None]) -> Mapping:
    """Drop the top-level ``x-`` keys that resemble ours, but only define anchors.

    ``stack config`` prints no anchors, so in its output they would be refused, or take effect.

    Raises:
        ComposeError: the defaults are under a misspelt key, or the block has a former key.
    """
    for name, outer in list(tree.entries.items()):
        if not name.startswith("x-"):
            continue
        if name == "x-stack":
            refuse_former_keys(outer.value.below("volumes"), "x-stack.volumes")
            for notice in _misshapen(outer):
                warn(notice)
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


def _misshapen(block: Entry) -> Iterator[Notice]:
    """Name our keys in a top-level ``x-stack`` that has a shape in which they are not read.

    The block may be the user's own, so these warnings do not fail ``--strict``.

    Raises:
        ComposeError: one of the keys is a former one.
    """
    if _defines_anchor(block):
        return
    parts = {"x-stack": block}
    if isinstance(block.value, Mapping):
        entries = block.value.entries
        names = (name for name in entries if near_key(name, ("volumes", "services", "defaults")))
        parts = {f"x-stack.{name}": entries[name] for name in names}
    for path, part in parts.items():
        is_read = path == "x-stack.volumes" and looks_like_defaults(part.value)
        if is_read or _defines_anchor(part):
            continue
        found = list(_own_keys_in(part.value))
        for key, mark in found:
            if key in RENAMED_KEYS:
                problem = f"{renaming_of(key)}, and has no effect in this shape"
                raise fail(mark, path, f"{problem}: write {_way_out(RENAMED_KEYS[key])}")
        if found:
            key, mark = found[0]
            text = f"{path}: {key} has no effect in this shape: write {_way_out(key)}"
            yield Notice(mark, text, harmless=True)
        elif path == "x-stack.volumes":
            yield from _unknown_settings(part.value)


def _way_out(key: str) -> str:
    if key in DEFAULT_KEYS:
        return f"x-stack: {{volumes: {{{key}: …}}}} for all volumes, or {usage(key)}"
    return usage(key)


def _unknown_settings(volumes: Node) -> Iterator[Notice]:
    """Name the keys with a number or a boolean, which may be meant to ask for backups."""
    entries = volumes.entries if isinstance(volumes, Mapping) else {}
    for key, entry in entries.items():
        is_setting = re.fullmatch(r"\d+|true|false", volumes.text_at(key))
        if is_setting and not _defines_anchor(entry):
            problem = f"unknown, so it gives no backups; there are {', '.join(DEFAULT_KEYS)}"
            yield Notice(entry.key_mark, f"x-stack.volumes.{key}: {problem}", harmless=True)


def _own_keys_in(node: Node) -> Iterator[tuple[str, Mark]]:
    """Yield our keys at any depth, also in texts such as ``backups=1``, but not in anchors."""
    if isinstance(node, Scalar):
        key, *value = re.split("[=:]", node.text, maxsplit=1)
        is_setting = bool(value) and "/" not in node.text  # unlike the mount backups:/data
        if is_setting and key in _KEYS_OF_VOLUMES:
            yield key, node.mark
    elif isinstance(node, Sequence):
        for item in node.items:
            yield from _own_keys_in(item)
    else:
        for key, entry in node.entries.items():
            if _defines_anchor(entry):
                continue
            may_be_volume = isinstance(entry.value, Mapping) or is_null(entry.value)
            if key in SERVICE_KEYS or (key in _KEYS_OF_VOLUMES and not may_be_volume):
                yield key, entry.key_mark
            yield from _own_keys_in(entry.value)


def _defines_anchor(entry: Entry) -> bool:
    """Whether a value begins with ``&name``; an alias has the place of its earlier anchor."""
    mark = entry.value.mark
    return mark.has_anchor and mark.line >= entry.key_mark.line
