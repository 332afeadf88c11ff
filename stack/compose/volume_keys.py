"""Reads ``x-stack`` of a volume: whether it may begin empty, and which backups it gets."""

from __future__ import annotations

from typing import Any, Final

from stack.compose.reader import Reader
from stack.engine_api.backup_policy import FORMER_KEYS, BackupPolicy

_DURATIONS: Final = "_s"
_MEMBERS: Final = {name.removesuffix(_DURATIONS): name for name in BackupPolicy.__struct_fields__}
_KEYS: Final = _MEMBERS | {former: _MEMBERS[key] for key, former in FORMER_KEYS.items()}


def volume_keys(volume: Reader) -> tuple[bool, BackupPolicy]:
    """Return ``scratch``, and the policy that all other keys make; `cluster.rules` judges it."""
    reader = volume.below("x-stack")
    given: dict[str, str] = {}  # the key of each member, as the user has spelled it
    for key in reader.node.entries if reader.node else ():
        if key != "scratch" and key not in _KEYS:
            raise reader.fail(key, f"unknown; there are scratch, {', '.join(_MEMBERS)}")
        if key in _KEYS and reader.has(key) and (first := given.setdefault(_KEYS[key], key)) != key:
            raise reader.fail(key, f"means the same as {first}: keep only one of them")
    policy = BackupPolicy(**{member: _value(reader, key) for member, key in given.items()})
    if not policy.is_wanted and "backups" not in given and policy != BackupPolicy():
        first = next(key for member, key in given.items() if member != "offsite")
        raise reader.fail(first, "has no effect without backups: add backups: 1, or offsite: true")
    return bool(reader.boolean("scratch")), policy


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
