"""Reads ``x-stack`` of a volume (scratch, shared, backups) and of a mount (same_on_all_nodes)."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from stack.compose.reader import Reader
from stack.compose.tree import Node, text_at, texts_at
from stack.engine_api.backup_policy import FORMER_KEYS, BackupPolicy, policy_in
from stack.engine_api.well_known import SCRATCH, SHARED, VOLUME_LABEL

SAFE_RESTORE: Final = "use the recipe for PostgreSQL in docs/databases.md"

_ROLES: Final = (SCRATCH, SHARED)
_SAME: Final = "same_on_all_nodes"
_DURATIONS: Final = "_s"
_MEMBERS: Final = {name.removesuffix(_DURATIONS): name for name in BackupPolicy.__struct_fields__}
_KEYS: Final = _MEMBERS | {former: _MEMBERS[key] for key, former in FORMER_KEYS.items()}


def volume_keys(volume: Reader) -> tuple[str, BackupPolicy]:
    """Return "scratch", "shared" or "", and the other keys' policy; `cluster.rules` judges it."""
    reader = volume.below("x-stack")
    given: dict[str, str] = {}  # the key of each member, as the user has spelled it
    for key in reader.node.entries if reader.node else ():
        if key not in _ROLES and key not in _KEYS:
            raise reader.fail(key, f"unknown; there are {', '.join((*_ROLES, *_MEMBERS))}")
        if key in _KEYS and reader.has(key) and (first := given.setdefault(_KEYS[key], key)) != key:
            raise reader.fail(key, f"means the same as {first}: keep only one of them")
    policy = BackupPolicy(**{member: _value(reader, key) for member, key in given.items()})
    if not policy.is_wanted and "backups" not in given and policy != BackupPolicy():
        first = next(key for member, key in given.items() if member != "offsite")
        raise reader.fail(first, "has no effect without backups: add backups: 1, or offsite: true")
    roles = [role for role in _ROLES if reader.boolean(role)]
    if len(roles) > 1:
        problem = "keeps the data on one node, and scratch gives it up: keep only one of them"
        raise reader.fail(SHARED, problem)
    return "".join(roles), policy


def restore_risk(keys: Node | None) -> str:
    """Return why the ``restore`` among a volume's keys may lose data unnoticed, else ""."""
    command = " ".join((text_at(keys, "restore"), *texts_at(keys, "restore")))
    if re.search(r"\bpsql\b", command) and "ON_ERROR_STOP" not in command:
        return "psql continues after errors and exits with 0, so a restore can lose rows unnoticed"
    return ""


def keys_of_labels(labels: Mapping[str, str]) -> dict[str, Any]:
    """Return the keys that give a mount these labels: the reverse of `volume_keys`."""
    keys: dict[str, Any] = {role: True for role in _ROLES if labels.get(VOLUME_LABEL) == role}
    with contextlib.suppress(msgspec.DecodeError):  # no backups are made of such a volume
        policy, usual = policy_in(labels), BackupPolicy()
        for key, member in _MEMBERS.items():
            if (value := getattr(policy, member)) != getattr(usual, member):
                keys[key] = f"{value}s" if member.endswith(_DURATIONS) else value
    return {key: list(one) if isinstance(one, tuple) else one for key, one in keys.items()}


def is_same_on_all_nodes(mount: Reader) -> bool:
    """Whether a bind mount says that its path has the same content on all nodes."""
    reader = mount.below("x-stack")
    for key in reader.node.entries if reader.node else ():
        if mount.string("type") == "volume" and (key in _ROLES or key in _KEYS):
            raise reader.fail(key, "has no effect at a mount: write it at the top-level volume")
    if reader.only(_SAME).has(_SAME) and mount.string("type") != "bind":
        raise reader.fail(_SAME, "is only for a bind mount: remove it")
    return bool(reader.boolean(_SAME))


def _value(reader: Reader, key: str) -> Any:
    if _KEYS[key].endswith(_DURATIONS):
        return (reader.duration(key) or 0) // 1_000_000_000
    match getattr(BackupPolicy(), _KEYS[key]):
        case bool():
            return reader.boolean(key)
        case str():
            return reader.string(key)
        case int():
            return reader.integer(key)
        case _:
            return reader.words(key)
