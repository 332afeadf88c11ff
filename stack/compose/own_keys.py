"""Checks that our own keys (``x-stack`` and others) are in the right place and spelled correctly.

Compose ignores every ``x-`` key, so a mistake in one would leave a port open or a volume without
backups. `stack.compose.structure` asks here about each such key at any level; the column `own` of
the key table says which are valid there. All other extension keys are the user's.
"""

import re
from collections.abc import Iterable
from typing import Final

from stack.compose.keys import ROOT, Key
from stack.compose.tree import Mapping, Node, Sequence, to_plain
from stack.engine_api.backup_policy import FORMER_KEYS, BackupPolicy
from stack.engine_api.well_known import SCRATCH, SHARED

SERVICE_KEYS: Final = ("early_checks", "http", "pre_deploy", "schedule")
POLICY_KEYS: Final = {name.removesuffix("_s"): name for name in BackupPolicy.__struct_fields__}
"""The keys of a volume's backups, each with its member of `BackupPolicy`."""

_PORT: Final = "at a port in the long syntax, beside its target"
_VOLUME: Final = "at a top-level volume, or at the mount of a relative path"
OWN_KEYS: Final = {
    "x-stack": "at a service, a top-level volume or a mount",
    "x-allow": _PORT,
    "x-hide-client": _PORT,
}
_INSIDE: Final = {
    **dict.fromkeys(SERVICE_KEYS, "at a service"),
    **dict.fromkeys((SCRATCH, SHARED, *POLICY_KEYS, *FORMER_KEYS.values()), _VOLUME),
    **dict.fromkeys(("host_path", "same_on_all_nodes"), "at a bind mount"),
}
"""The keys in ``x-stack``, each with its place."""

_OTHER_WORDS: Final = frozenset({"alloy", "shack", "slack", "snack", "stick", "stock"})
"""One letter away from ours, but names in their own right."""


def extension_problem(name: str, value: Node, row: Key) -> str:
    """Return what is wrong with an ``x-`` key in a mapping of that row; "" if nothing is."""
    meant = "" if name in row.own else meant_key(name, value, row)
    if not meant or (row is ROOT and _holds_anchors(value)):
        return ""
    return f"has no effect{' here' if name in OWN_KEYS else ''}: write {usage(meant)}"


def meant_key(name: str, value: Node, row: Key) -> str:
    """Return the key of Stackyard that an ``x-`` key is probably meant to be, or "".

    That is one of `OWN_KEYS`, or a key within ``x-stack``.
    """
    letters = _letters(name).removeprefix("x")
    if joined := re.fullmatch("stack(?:yard)?(.{4,})", letters):  # x-stack.backups, x-stack-allow
        inner = near_key(joined[1])
        if inner and inner != "x-stack":
            return inner
    meant = "" if letters in _OTHER_WORDS else near_key(name, OWN_KEYS)
    if meant == "x-stack":
        names = value.entries if isinstance(value, Mapping) else ()
        for inner in map(near_key, names):
            if inner and inner != "x-stack":
                return inner
        return "" if row is ROOT else meant  # at the top it may describe the stack
    if meant:
        return meant
    if "x-allow" in row.own and re.match("al+ow", letters):  # x-allow-from, x-allowlist
        names_hosts = re.search(r"[a-z]\.[a-z]|localhost|\*", str(to_plain(value)))
        return "" if names_hosts else "x-allow"  # ours takes networks, so hosts are another tool's
    return ""


def near_key(name: str, keys: Iterable[str] = (*OWN_KEYS, *_INSIDE)) -> str:
    """Return the one of `keys` that a name matches; "" if none does.

    Case, punctuation, a leading ``x-`` and one typo are ignored.
    """
    letters = _letters(name).removeprefix("x").replace("stackyard", "stack")
    return next((key for key in keys if _is_near(letters, _letters(key).removeprefix("x"))), "")


def usage(key: str) -> str:
    """Return how and where a key is written, for messages."""
    return f"{key} {OWN_KEYS[key]}" if key in OWN_KEYS else f"x-stack: {{{key}: …}} {_INSIDE[key]}"


def _letters(name: str) -> str:
    return re.sub(r"[\W_]", "", name.lower())


def _is_near(one: str, other: str) -> bool:
    """Whether at most one letter is missing, added, changed, or swapped with the next."""
    while one and one[:1] == other[:1]:  # skip to the first difference
        one = one[1:]
        other = other[1:]
    is_swapped = one[:2] == other[:2][::-1] and one[2:] == other[2:]
    is_added = one[1:] == other
    is_changed = one[1:] == other[1:]
    is_missing = one == other[1:]
    return is_swapped or is_added or is_changed or is_missing


def _holds_anchors(node: Node) -> bool:
    """Whether a value only exists to define anchors.

    That is so if it has an anchor somewhere, and all keys in it that look like ours have one.
    """
    if node.mark.has_anchor:
        return True
    if isinstance(node, Sequence):
        return any(map(_holds_anchors, node.items))
    if not isinstance(node, Mapping):
        return False
    holding = {name for name, entry in node.entries.items() if _holds_anchors(entry.value)}
    return bool(holding) and not any(map(near_key, node.entries.keys() - holding))
