"""Reads ``x-stack`` of a volume: whether it may begin empty, and which copies it gets."""

from __future__ import annotations

from typing import Any, Final

from stack.compose.reader import Reader
from stack.engine_api.backup_policy import BackupPolicy

_DURATIONS: Final = "_s"
_MEMBERS: Final = {name.removesuffix(_DURATIONS): name for name in BackupPolicy.__struct_fields__}
_ALIASES: Final = {
    old.removesuffix(_DURATIONS): name
    for name, old in zip(
        BackupPolicy.__struct_fields__, BackupPolicy.__struct_encode_fields__, strict=True
    )
}
_KEYS: Final = _MEMBERS | _ALIASES


def volume_keys(volume: Reader) -> tuple[bool, BackupPolicy]:
    """Return ``scratch``, and the policy that all other keys make; `cluster.rules` judges it."""
    reader = volume.below("x-stack")
    values: dict[str, Any] = {}
    for key in reader.node.entries if reader.node else ():
        if key != "scratch" and key not in _KEYS:
            raise reader.fail(key, f"unknown; there are scratch, {', '.join(_MEMBERS)}")
        if key != "scratch" and reader.has(key):
            values[_KEYS[key]] = _value(reader, key)
    policy = BackupPolicy(**values)
    if values and not policy.is_wanted and "backups" not in values:
        first = next(key for key, member in _KEYS.items() if member in values and reader.has(key))
        if policy != BackupPolicy():
            raise reader.fail(
                first, "has no effect without copies: add copies: 1, or elsewhere: true"
            )
    return bool(reader.boolean("scratch")), policy


def _value(reader: Reader, key: str) -> object:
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
