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
from stack.compose.tree import Entry, Mapping, Node, Notice, Scalar, Sequence, fail, is_null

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
        ComposeError: the block for backups would have no effect, or has a former key.
    """
    for name, outer in list(tree.entries.items()):
        if not name.startswith("x-"):
            continue
        if name == "x-stack":
            refuse_former_keys(outer.value.below("volumes"), "x-stack.volumes")
            _check_shape(outer, warn)
        is_holder = bool(meant_key(name, outer.value, ROOT))
        if name == "x-stack":
            is_holder |= any(_has_alias(part.value) for part in _unread_parts(outer).values())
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
        parts = (outer, entry, *(inner if is_written_here else ()))
        if any(map(_is_template, parts)):
            if is_exact:
                text = (
                    "x-stack.volumes: defines an anchor, so it gives no defaults to other volumes"
                )
                warn(Notice(entry.key_mark, text, harmless=True))
        elif not is_exact:
            problem = "has no effect: write x-stack: {volumes: {...}}"
            raise fail(entry.key_mark, f"{name}.{key}", problem)
        elif any(map(_defines_anchor, parts)):
            setting = _shown(*next(iter(outer.value.entries_at(key).items())))
            problem = (
                f"{setting} has no effect, as its anchor makes the block a template that nothing"
                " uses: remove the anchor (&name), so that the block applies to all volumes"
            )
            raise fail(entry.key_mark, "x-stack.volumes", problem)
        else:
            return entry
    return None


def _check_shape(block: Entry, warn: Callable[[Notice], None]) -> None:
    """Find our keys in a top-level ``x-stack`` that has a shape in which they are not read.

    A key of services only gets a warning, as the block may describe the stack for another tool.

    Raises:
        ComposeError: one of them is a key of volumes, so the user counts on backups.
    """
    if _is_template(block):
        return
    if isinstance(block.value, Mapping):
        entries = block.value.entries
        loose = {name: entry for name, entry in entries.items() if name in DEFAULT_KEYS}
        _refuse_volume_keys("x-stack", list(_own_keys_in(Mapping(loose, block.value.mark))))
    for path, part in _unread_parts(block).items():
        if _is_template(part):
            continue
        found = list(_own_keys_in(part.value))
        _refuse_volume_keys(path, found)
        if found:
            key, entry = found[0]
            text = f"{path}: {key} has no effect in this shape: write {usage(key)}"
            warn(Notice(entry.key_mark, text, harmless=True))
        elif path == "x-stack.volumes":
            _refuse_unknown_settings(part.value)


def _unread_parts(block: Entry) -> dict[str, Entry]:
    """Return the parts of ``x-stack`` in which a user may expect our keys to be read, by path."""
    if not isinstance(block.value, Mapping):
        return {"x-stack": block}
    return {
        f"x-stack.{name}": entry
        for name, entry in block.value.entries.items()
        if near_key(name, ("volumes", "services", "defaults"))
        and not (name == "volumes" and looks_like_defaults(entry.value))
    }


def _has_alias(node: Node) -> bool:
    """Whether a value, or one within it, stands elsewhere in the file too."""
    if node.mark.has_alias:
        return True
    if isinstance(node, Sequence):
        return any(map(_has_alias, node.items))
    entries = node.entries.values() if isinstance(node, Mapping) else ()
    return any(_has_alias(entry.value) for entry in entries)


def _refuse_volume_keys(path: str, found: list[tuple[str, Entry]]) -> None:
    for key, entry in found:
        if key in RENAMED_KEYS:
            problem = f"{renaming_of(key)}, and has no effect in this shape"
            raise fail(entry.key_mark, path, f"{problem}: write {_way_out(RENAMED_KEYS[key])}")
    for key, entry in found:
        if key in VOLUME_KEYS:
            problem = f"{_shown(key, entry)} has no effect in this shape: write {_way_out(key)}"
            raise fail(entry.key_mark, path, problem)


def _shown(key: str, entry: Entry) -> str:
    """Return a setting as it is written; a command, as of ``dump``, may hold a password."""
    value = entry.value.text
    return f"`{key}: {value}`" if value and key in DEFAULT_KEYS else f"`{key}`"


def _way_out(key: str) -> str:
    if key in DEFAULT_KEYS:
        return f"x-stack: {{volumes: {{{key}: …}}}} for all volumes, or {usage(key)}"
    return usage(key)


def _refuse_unknown_settings(volumes: Node) -> None:
    """Refuse a key with a number or a boolean, which may be meant to ask for backups."""
    entries = volumes.entries if isinstance(volumes, Mapping) else {}
    for key, entry in entries.items():
        value = volumes.text_at(key)
        if re.fullmatch(r"\d+|true|false", value) and not _is_template(entry):
            problem = (
                f"unknown, so {value} gives no backups: write one of {', '.join(DEFAULT_KEYS)},"
                " or give a block of your own another name than x-stack"
            )
            raise fail(entry.key_mark, f"x-stack.volumes.{key}", problem)


def _own_keys_in(node: Node) -> Iterator[tuple[str, Entry]]:
    """Yield our keys at any depth, also in texts such as ``backups=1``, but not in templates."""
    if isinstance(node, Scalar):
        key, *value = re.split("[=:]", node.text, maxsplit=1)
        is_setting = bool(value) and "/" not in node.text  # unlike the mount backups:/data
        if is_setting and key in _KEYS_OF_VOLUMES:
            yield key, Entry(node.mark, Scalar(value[0].strip(), node.mark))
    elif isinstance(node, Sequence):
        for item in node.items:
            if not item.mark.has_alias or item.mark.line < node.mark.line:
                yield from _own_keys_in(item)
    else:
        for key, entry in node.entries.items():
            if _is_template(entry):
                continue
            may_be_volume = isinstance(entry.value, Mapping) or is_null(entry.value)
            if key in SERVICE_KEYS or (key in _KEYS_OF_VOLUMES and not may_be_volume):
                yield key, entry
            yield from _own_keys_in(entry.value)


def _is_template(entry: Entry) -> bool:
    """Whether a value defines an anchor that the file uses."""
    return _defines_anchor(entry) and entry.value.mark.has_alias


def _defines_anchor(entry: Entry) -> bool:
    """Whether a value begins with ``&name``; an alias has the place of its earlier anchor."""
    mark = entry.value.mark
    return mark.has_anchor and mark.line >= entry.key_mark.line
